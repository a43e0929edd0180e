//! Tests of the conversion from OCI layers to overlayfs layers.

use std::io::Write as _;
use std::process::Command;
use std::time::Duration;

use kit_oci::Digest;
use kit_units::Bytes;
use tar::EntryType;

use super::*;
use crate::layer::squash::squash;

const BOUNDS: LayerLimits = LayerLimits { entries: 30, names: Bytes(2000), size: Bytes(1 << 20) };
const PLAIN: Attributes = Attributes { mode: 0o640, uid: 33, gid: 34, time: 1_700_000_000 };

use EntryType::{Char, Directory, Fifo, Link, Regular, Symlink};

/// Members by kind, name, and target or contents.
type Sample<'a> = (EntryType, &'a str, &'a str);

fn archive(members: &[Sample<'_>]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new());
    for (kind, name, text) in members {
        let (link, data) = if *kind == Regular { ("", *text) } else { (*text, "") };
        let size = data.len() as u64;
        writer.head(*kind, name.as_bytes(), link.as_bytes(), PLAIN, size).unwrap();
        writer.out.write_all(data.as_bytes()).unwrap();
        writer.pad(size).unwrap();
    }
    writer.out.extend([0; 1024]);
    writer.out
}

fn rewritten(members: &[Sample<'_>], limits: LayerLimits) -> Result<Vec<String>, LayerError> {
    rewritten_archive(&archive(members), limits)
}

fn rewritten_archive(archive: &[u8], limits: LayerLimits) -> Result<Vec<String>, LayerError> {
    let mut out = Vec::new();
    if let Some(plan) = rewrite(archive, &mut out, limits)? {
        out.clear();
        rewrite_planned(archive, &mut out, limits, &plan)?;
    }
    let (mut read, mut found) = (Members::new(&out[..], BOUNDS.size), Vec::new());
    while let Some(member) = read.next()? {
        let mut data = member.link.clone();
        read.copy(&member, &mut data)?;
        let kind = char::from(member.kind.as_byte());
        found
            .push(format!("{kind} {} {}", shown(&member.name), shown(&data)).trim_end().to_owned());
    }
    Ok(found)
}

#[test]
fn whiteouts_are_converted_for_overlayfs() {
    let long = "l".repeat(150);
    let members = [
        (Directory, "./", ""),
        (Directory, "./etc/", ""),
        (Regular, "./etc/motd", "hi"),
        (Link, "etc/issue", "/etc/motd"),
        (Symlink, "bin", "usr/bin"),
        (Regular, "etc/.wh.passwd", ""),
        (Regular, "var/cache/.wh..wh..opq", ""),
        (Regular, ".wh..wh.plnk", ""),
        (Regular, ".wh.srv", ""),
        (Regular, "srv/new", ""),
        (Regular, ".wh.again", ""),
        (Regular, "again", "new"),
        (Char, "dev/null", ""),
        (Fifo, "pipe", ""),
        (Regular, &long, "x"),
    ];
    let long = format!("0 {long} x");
    // 3 is a character device, 5 a directory; directories and devices come last.
    let want = [
        "0 etc/motd hi",
        "1 etc/issue etc/motd",
        "2 bin usr/bin",
        "0 srv/new",
        "0 again new",
        "6 pipe",
        &long,
        "5 etc",
        "5 srv",
        "5 var",
        "5 var/cache",
        "3 etc/passwd",
    ];
    assert_eq!(rewritten(&members, BOUNDS).unwrap(), want);
}

#[test]
fn high_ids_are_mapped_in_owners_and_account_files() {
    let high = Attributes { mode: 0o6750, uid: 1_516_583_083, gid: 65_536, ..PLAIN };
    let mut writer = Writer::new(Vec::new());
    writer.directory(b"directory", high, false).unwrap();
    writer.head(Regular, b"file", b"", high, 0).unwrap();
    writer.head(Link, b"link", b"file", high, 0).unwrap();
    let records = b"18 uid=1516583083\n13 gid=65536\n";
    writer.head(EntryType::XHeader, b"pax", b"", PLAIN, 31).unwrap();
    writer.out.extend(records);
    writer.pad(31).unwrap();
    writer.head(Regular, b"extended", b"", Attributes { mode: 0o6750, ..PLAIN }, 0).unwrap();
    assert!(has_high_ids(&writer.out[..], BOUNDS).unwrap());
    let mut out = Vec::new();
    assert!(rewrite(&writer.out[..], &mut out, BOUNDS).unwrap().is_none());
    let (mut members, mut found) = (Members::new(&out[..], BOUNDS.size), Vec::new());
    while let Some(member) = members.next().unwrap() {
        found.push(member.attributes);
    }
    assert_eq!(found, [Attributes { uid: 65_015, gid: 65_411, ..high }; 4]);

    let accounts = [
        (Regular, "./etc/passwd", "app:x:1000650000:0::/:"),
        (Regular, "etc/group", "app:x:65536:"),
        (Regular, "srv/etc/group", "app:x:65536:"),
    ];
    let want = [
        "0 etc/passwd app:x:65207:0::/:",
        "0 etc/group app:x:65411:",
        "0 srv/etc/group app:x:65536:",
    ];
    assert_eq!(rewritten(&accounts, BOUNDS).unwrap()[..3], want);
    assert!(has_high_ids(&archive(&accounts[..1])[..], BOUNDS).unwrap());
    assert!(!has_high_ids(&archive(&accounts[2..])[..], BOUNDS).unwrap());
}

#[test]
fn last_duplicate_entry_wins() {
    let members = [(Regular, "a", "old"), (Regular, "b", "b"), (Regular, "./a", "new")];
    assert_eq!(rewritten(&members, BOUNDS).unwrap(), ["0 b b", "0 a new"]);
}

#[test]
fn entries_are_applied_as_docker_extracts_them() {
    let cases: [(&[Sample<'_>], &[&str]); 10] = [
        // ko, Cloud Native Buildpacks and Nix write absolute names.
        (
            &[(Directory, "/", ""), (Regular, "/ko-app/x", "1"), (Link, "//y", "/ko-app/x")],
            &["0 ko-app/x 1", "1 y ko-app/x", "5 ko-app"],
        ),
        (&[(Regular, "a/../b", "1"), (Regular, "/../c", "2")], &["0 b 1", "0 c 2"]),
        (&[(Symlink, "a", "../../c")], &["2 a ../../c"]),
        (&[(Char, "chroot/dev/null", ""), (Regular, ".wh..wh..opq", "")], &[]),
        (&[(Regular, "old/", ""), (Regular, "old/a", "1")], &["0 old/a 1", "5 old"]),
        (
            &[(Symlink, "lib", "/usr/x/../../../usr/lib"), (Regular, "lib/a", "1")],
            &["2 lib /usr/x/../../../usr/lib", "0 usr/lib/a 1", "5 usr", "5 usr/lib"],
        ),
        (&[(Regular, "a", "1"), (Directory, "a", ""), (Regular, "a/b", "2")], &["0 a/b 2", "5 a"]),
        (&[(Regular, "a/b", "1"), (Regular, "a/.wh.c", ""), (Symlink, "a", "z")], &["2 a z"]),
        (
            &[(Regular, "a", "old"), (Link, "b", "a"), (Link, "c", "b"), (Regular, "a", "new")],
            &["0 b old", "1 c b", "0 a new"],
        ),
        (&[(Regular, "a", "1"), (Link, "a", "a")], &["0 a 1"]),
    ];
    for (members, want) in cases {
        assert_eq!(rewritten(members, BOUNDS).unwrap(), want, "{members:?}");
    }
    let unpadded = &archive(&[(Regular, "a", "text")])[..516];
    assert_eq!(rewritten_archive(unpadded, BOUNDS).unwrap(), ["0 a text"]);
}

#[test]
fn sparse_files_and_binary_attributes_of_gnu_tar_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let file = std::fs::File::create(dir.path().join("holes")).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"data", 100_000).unwrap();
    file.set_len(300_000).unwrap();
    let want = format!("0 holes {}data{}", "\0".repeat(100_000), "\0".repeat(199_996));
    for version in ["0.0", "0.1", "1.0"] {
        let version = format!("--sparse-version={version}");
        let options = ["-cS", "--format=posix", &version, "--pax-option=comment:=a\nb", "-C"];
        let args = [&options[..], &[dir.path().to_str().unwrap(), "holes"]].concat();
        let archive = filtered("tar", &args, b"");
        assert!(rewritten_archive(&archive, BOUNDS).unwrap() == [want.as_str()], "{version}");
        let small = LayerLimits { size: Bytes(200_000), ..BOUNDS };
        assert!(matches!(rewritten_archive(&archive, small), Err(LayerError::Size(_))));
    }
}

#[test]
fn blank_numbers_are_zero() {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[0] = b'a';
    header.set_cksum();
    let member = Members::new(&header.as_bytes()[..], BOUNDS.size).next().unwrap().unwrap();
    let zero = Attributes { mode: 0, uid: 0, gid: 0, time: 0 };
    assert_eq!((member.name, member.attributes, member.size), (b"a".to_vec(), zero, 0));
}

#[test]
fn unsafe_entries_are_rejected() {
    for (members, want) in [
        (vec![(Regular, "a/../../b", "")], "invalid path \"a/../../b\": it escapes"),
        (vec![(Regular, "a/.wh...", "")], "invalid path \"a/.wh...\""),
        (vec![(Link, "a", "../b")], "invalid link \"a\""),
        (vec![(Link, "a", "b")], "invalid hard link \"a\": its target \"b\""),
        (
            vec![(Regular, "a", ""), (Regular, "a/b", "")],
            "invalid path \"a/b\": one of its parents",
        ),
        (
            vec![(Symlink, "a", "a"), (Regular, "a/b", "")],
            "invalid path \"a/b\": one of its parents",
        ),
        (vec![(EntryType::new(b'V'), "label", "")], "entry \"label\" has the unsupported type"),
    ] {
        let error = rewritten(&members, BOUNDS).unwrap_err();
        assert!(error.is_client_error());
        assert!(error.to_string().starts_with(want), "{error}");
    }
}

#[test]
fn a_layer_is_bounded() {
    let names: Vec<_> = (0..31).map(|number| format!("f{number}")).collect();
    let many: Vec<_> = names.iter().map(|name| (Regular, name.as_str(), "")).collect();
    assert!(matches!(rewritten(&many, BOUNDS), Err(LayerError::Entries(30))));
    let deep = "d/".repeat(20) + "f";
    let long = LayerLimits { names: Bytes(100), ..BOUNDS };
    assert!(matches!(rewritten(&[(Regular, &deep, "")], long), Err(LayerError::Names(_))));
    let cut = &archive(&[(Regular, "a", "text")])[..514];
    let error = rewrite(cut, Vec::new(), BOUNDS).unwrap_err();
    assert!(matches!(error, LayerError::Archive(_)), "{error}");
    let noise = rewrite(&[7; 4096][..], Vec::new(), BOUNDS).unwrap_err();
    assert!(noise.to_string().contains("checksum"), "{noise}");
}

#[test]
fn repeated_names_count_as_entries_and_never_reach_sqfstar() {
    let first_run = |count| {
        let (members, mut out) = (archive(&vec![(Regular, "a", "text"); count]), Vec::new());
        rewrite(&members[..], &mut out, BOUNDS).map(|_| out)
    };
    assert_eq!(first_run(20).unwrap(), first_run(1).unwrap());
    assert!(matches!(first_run(31), Err(LayerError::Entries(30))));
}

fn stored(bytes: &[u8]) -> std::fs::File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}

/// The program's output for these bytes.
fn filtered(program: &str, args: &[&str], bytes: &[u8]) -> Vec<u8> {
    let output = Command::new(program).args(args).stdin(rewound(stored(bytes))).output().unwrap();
    assert!(output.status.success(), "{program}");
    output.stdout
}

fn rewound(mut file: std::fs::File) -> std::fs::File {
    std::io::Seek::rewind(&mut file).unwrap();
    file
}

#[test]
fn an_archive_becomes_a_squashfs_file_whatever_its_compression() {
    let dir = tempfile::tempdir().unwrap();
    let plain = archive(&[
        (Regular, "/opt/run/replaced", ""),
        (Regular, "/opt/run", "#!"),
        (Regular, "opt/.wh.old", ""),
        (Regular, "var/.wh..wh..opq", ""),
    ]);
    let gzip = filtered("gzip", &["-c"], &plain);
    let zstd = filtered("zstd", &["-c", "-q"], &plain);
    for bytes in [&plain, &gzip, &zstd] {
        let time_limit = Duration::from_secs(60);
        let made = squash(&mut stored(bytes), dir.path(), BOUNDS, time_limit).unwrap();
        assert_eq!(made.tar, Digest::sha256(&plain));
        assert_eq!(made.layer.id.as_str(), made.tar.hex());
        let listed = Command::new("unsquashfs").arg("-lln").arg(&made.file).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let lines: Vec<Vec<_>> =
            listed.lines().map(|line| line.split_whitespace().collect()).collect();
        let lines = lines.iter().filter_map(|words| Some((*words.first()?, *words.last()?)));
        let want = [
            ("drwxr-xr-x", "squashfs-root"),
            ("drwxr-xr-x", "squashfs-root/opt"),
            ("c---------", "squashfs-root/opt/old"),
            ("-rw-r-----", "squashfs-root/opt/run"),
            ("drwxr-xr-x", "squashfs-root/var"),
        ];
        assert_eq!(lines.collect::<Vec<_>>(), want);
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
}

#[test]
fn size_and_time_limits_abort_conversion() {
    let dir = tempfile::tempdir().unwrap();
    let small = LayerLimits { size: Bytes(10_000), ..BOUNDS };
    let gzip = filtered("gzip", &["-c"], &archive(&[(Regular, "a", &"0".repeat(20_000))]));
    let squash = |bytes: &[u8], time_limit| {
        squash(&mut stored(bytes), dir.path(), small, time_limit).unwrap_err()
    };
    let error = squash(&gzip, Duration::from_secs(60));
    assert!(matches!(error, LayerError::Size(_)), "{error}");
    let error = squash(&gzip, Duration::ZERO);
    assert!(matches!(error, LayerError::Time(_)), "{error}");
    let short = filtered("gzip", &["-c"], &archive(&[(Regular, "a", "text")]));
    let error = squash(&short[..short.len() / 2], Duration::from_secs(60));
    assert!(matches!(error, LayerError::Read(_)), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
}
