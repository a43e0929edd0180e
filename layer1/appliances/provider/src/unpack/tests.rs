//! Unpacks the files of real tools, and damaged copies of them.

use super::*;

const ONE_FILE: DirectoryFormat = DirectoryFormat { suffixes: &[], is_tree: false };
const FLAT: DirectoryFormat = DirectoryFormat { suffixes: &["toc.dat"], is_tree: false };
const SAMPLES: [&str; 10] = [
    "shop.sql.gz",
    "shop.sql.bz2",
    "shop.sql.xz",
    "shop.sql.zst",
    "parallel.zst",
    "shop.zip",
    "zip64.zip",
    "streamed.zip",
    "stored.zip",
    "dokku.tgz",
];

fn sample(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/unpack/samples").join(name)).unwrap()
}

fn rows(count: u32) -> String {
    (1..=count).map(|row| format!("INSERT INTO t VALUES ({row});\n")).collect()
}

/// Names are written as they are, which the library's own functions refuse.
fn pack(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = ::tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = ::tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.append(&header, *content).unwrap();
    }
    archive.into_inner().unwrap()
}

/// The dump's text or the names in its directory, and then the warnings. Nothing may be left on disk.
fn read(bytes: &[u8], format: DirectoryFormat) -> Result<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let mut spool = Spool::new(directory.path()).unwrap();
    spool.write_all(bytes).unwrap();
    let result = unpack_layers(spool.into_path(), format).map(|(dump, warnings)| {
        let text = match dump.path().read_dir() {
            Ok(files) => files.map(|file| format!("{:?}", file.unwrap().file_name())).collect(),
            Err(_) => String::from_utf8_lossy(&fs::read(dump.path()).unwrap()).into_owned(),
        };
        text + &warnings.concat()
    });
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    result.map_err(|error| {
        assert_eq!(error.code, kit_http::ErrorCode::Validation, "{error}");
        error.message
    })
}

#[test]
fn every_format_is_unpacked() {
    for name in SAMPLES {
        assert_eq!(read(&sample(name), ONE_FILE), Ok(rows(200)), "{name}");
        assert_eq!(read(&pack(&[("../a/x", &sample(name))]), FLAT), Ok(rows(200)), "{name}");
    }
    let lookalike = format!("{:257}ustar\0{:300}", "", "");
    assert_eq!(read(lookalike.as_bytes(), ONE_FILE), Ok(lookalike));
}

#[test]
fn damage_never_changes_the_dump() {
    for name in SAMPLES {
        let bytes = sample(name);
        for at in (6..bytes.len()).step_by(11) {
            let mut changed = bytes.clone();
            changed[at] ^= 0x55;
            assert!(read(&changed, ONE_FILE).ok().is_none_or(|it| it == rows(200)), "{name} {at}");
            // A file that ends between two streams is valid.
            let cut = read(&bytes[..at], ONE_FILE);
            assert!(cut.is_err() || cut == Ok(rows(100)), "{name} cut at {at}");
        }
    }
    let archive = pack(&[("a", b"1"), ("b", b"2")]);
    for end in [513, 1024, 1100, 2048] {
        let error = read(&archive[..end], ONE_FILE).unwrap_err();
        assert!(error.starts_with("the tar file is truncated or damaged"), "{end}: {error}");
    }
}

#[test]
fn the_only_dump_is_selected() {
    let notes = pack(&[("README", b"a"), ("x/._a.sql", b"\0\x05\x16\x07"), ("x/a.sql", b"dump. ")]);
    assert_eq!(
        read(&notes, ONE_FILE).unwrap(),
        "dump. these files of the archive were ignored: \"README\""
    );
    let notes = pack(&[("x/README.txt", b"a"), ("SHA256SUMS.txt", b"b"), ("a.sql", b"dump")]);
    assert!(read(&notes, ONE_FILE).unwrap().starts_with("dump"));
    assert_eq!(read(&pack(&[("dump.txt", b"dump")]), ONE_FILE).unwrap(), "dump");
    assert_eq!(read(&pack(&[("./a/b/toc.dat", b"1")]), FLAT).unwrap(), "\"toc.dat\"");
    let two = pack(&[("x/a/toc.dat", b"1"), ("x/b/toc.dat", b"1")]);
    assert_eq!(read(&two, DirectoryFormat { is_tree: true, ..FLAT }).unwrap(), "\"x\"");
    assert!(read(&two, FLAT).unwrap_err().contains("may be the dump (\"x/a\", \"x/b\")"));
}

#[test]
fn refusals_name_the_cause() {
    let nested = (0..=MAX_LAYERS).fold(b"dump".to_vec(), |inner, _| pack(&[("a", &inner)]));
    let (mut linked, mut header) = (::tar::Builder::new(Vec::new()), ::tar::Header::new_gnu());
    header.set_entry_type(::tar::EntryType::Symlink);
    header.set_size(0);
    linked.append_link(&mut header, "data.sql", "/srv/data.sql").unwrap();
    // The two counts in the last record state one file.
    let mut miscounted = sample("twice.zip");
    let counts = miscounted.len() - 14;
    miscounted[counts..counts + 4].copy_from_slice(&[1, 0, 1, 0]);
    for (bytes, expected) in [
        (linked.into_inner().unwrap(), "has the link \"data.sql\""),
        (pack(&[("b.sql", b"1"), ("a.sql", b"2")]), "may be the dump (\"a.sql\", \"b.sql\")"),
        (pack(&[("a/toc.dat", b"1"), ("a.sql", b"2")]), "may be the dump"),
        (pack(&[("t.sql", b"1"), ("t.txt", b"2")]), "may be the dump"),
        (pack(&[("schema.sql", b"1"), ("data.txt", b"2")]), "may be the dump"),
        (pack(&[("schema.sql", b"1"), ("users.JSON", b"2")]), "may be the dump"),
        (pack(&[("schema.sql", b"1"), ("drivers_license.json", b"2")]), "may be the dump"),
        (pack(&[("schema.sql", b"1"), ("data.yml", b"2")]), "may be the dump"),
        (pack(&[("license.sql", b"1"), ("license.txt", b"2")]), "may be the dump"),
        (pack(&[("schema.sql", b"1"), ("README.txt", rows(5000).as_bytes())]), "may be the dump"),
        (pack(&[("a.sql", b"1"), ("./a.sql", b"2")]), "has \"a.sql\" twice"),
        (pack(&[("a.md", b"1"), ("b.log", b"2")]), "has no file that looks like a dump"),
        (pack(&[("a/", b"")]), "the archive is empty"),
        (pack(&[("a.sql", b"")]), "the dump is empty"),
        (pack(&[("a", b"7z\xbc\xaf\x27\x1c")]), "7z x FILE"),
        (nested, "more than 6 layers"),
        (sample("twice.zip"), "has \"a.sql\" twice"),
        (miscounted, "more files than it states"),
        (sample("encrypted.zip"), "an encrypted zip"),
        (sample("window.xz"), "xz -d FILE"),
        (sample("window.zst"), "zstd -d --long=31 FILE"),
    ] {
        let error = read(&bytes, FLAT).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
