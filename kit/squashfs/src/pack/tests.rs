//! Packs trees with the real programs. The results are extracted and compared by `diff`, independently of this crate.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, symlink};
use std::path::PathBuf;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::*;
use crate::read_all;

/// The block size of squashfs.
const BLOCK: usize = 128 << 10;
const NAMES: [&[u8]; 10] =
    [b"a", b"a-", b"a.", b"a b", b"new\nline", b"back\\slash", b"'\"", b"#", b"\xff\xfe", b"tab\t"];

fn random_bytes(random: &mut StdRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill_bytes(&mut bytes);
    bytes
}

/// Mostly files that share their full blocks and differ in their ends, as hashed copies of static files do.
fn random_tree(root: &Path, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let heads = [1, 2].map(|blocks| random_bytes(&mut random, blocks * BLOCK));
    let (mut directories, mut files) = (vec![root.to_owned()], Vec::<PathBuf>::new());
    fs::create_dir(root).unwrap();
    for number in 0..80 {
        let mut name = [NAMES.choose(&mut random).unwrap(), number.to_string().as_bytes()].concat();
        if random.random_ratio(1, 6) {
            name.resize(random.random_range(101..=255), b'x');
        }
        let path = directories.choose(&mut random).unwrap().join(OsStr::from_bytes(&name));
        match (random.random_range(0..14), files.choose(&mut random)) {
            (0, _) => {
                fs::create_dir(&path).unwrap();
                directories.push(path);
                continue;
            }
            (1, Some(file)) => symlink(file.strip_prefix(root).unwrap(), &path).unwrap(),
            (2, Some(file)) => fs::hard_link(file, &path).unwrap(),
            (3, _) => {
                let file = File::create(&path).unwrap();
                // sqfstar refuses a sparse member of an archive that ends with a partial tar block.
                file.set_len(random.random_range(9..12) * BLOCK as u64 / 2).unwrap();
                for _ in 0..random.random_range(0..3) {
                    file.write_all_at(b"data", random.random_range(0..4 * BLOCK as u64)).unwrap();
                }
            }
            (4, _) => {
                let length = *[0, 1, 700, BLOCK].choose(&mut random).unwrap();
                fs::write(&path, random_bytes(&mut random, length)).unwrap();
            }
            _ => {
                let length = random.random_range(60_000..BLOCK);
                let tail = random_bytes(&mut random, length);
                fs::write(&path, [&heads.choose(&mut random).unwrap()[..], &tail].concat())
                    .unwrap();
            }
        }
        files.push(path);
    }
}

fn tar(root: &Path, options: &[&str]) -> Vec<u8> {
    // sqfstar 4.5 refuses `./` in long link targets.
    let names = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().file_name());
    let mut tar = Command::new("tar");
    tar.args(options).arg("-C").arg(root);
    tar.args(["-c", "--numeric-owner", "--no-unquote", "--"]).args(names);
    let output = tar.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn pack(file: &Path, archive: &[u8]) -> Result<(), Error> {
    from_tar(file, Times::Zero, |to| to.write_all(archive)).map(Result::unwrap)
}

/// What `diff` reports about the extracted layer and the tree.
fn differences(file: &Path, root: &Path) -> String {
    let out = tempfile::tempdir().unwrap();
    let mut extract = Command::new("unsquashfs");
    let extracted = extract.args(["-f", "-d"]).args([out.path(), file]).output().unwrap();
    let mut diff = Command::new("diff");
    let diff = diff.args(["-rq", "--no-dereference"]).args([root, out.path()]).output().unwrap();
    String::from_utf8_lossy(&[extracted.stderr, diff.stdout, diff.stderr].concat()).into_owned()
}

#[test]
fn random_trees_are_packed_exactly() {
    for seed in 0..6 {
        let dir = tempfile::tempdir().unwrap();
        let (root, file) = (dir.path().join("tree"), dir.path().join("layer"));
        random_tree(&root, seed);
        let options: &[&str] = if seed % 2 == 0 { &["--sparse"] } else { &[] };
        pack(&file, &tar(&root, options)).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_eq!(differences(&file, &root), "", "seed {seed}");
        from_directory(&root, &file, &["-comp", "lz4"]).unwrap();
        assert_eq!(differences(&file, &root), "", "seed {seed}");
    }
}

/// Whether tail packing corrupts a layer depends on timing and on the version. Either way, none is accepted corrupt.
#[test]
fn tail_packing_never_yields_a_corrupt_layer() {
    for seed in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let (root, file) = (dir.path().join("tree"), dir.path().join("layer"));
        random_tree(&root, seed);
        let archive = tar(&root, &[]);
        match pack_tar(sqfstar(&file, Times::Zero, &[]), &file, |to| to.write_all(&archive)) {
            Ok(_) => assert_eq!(differences(&file, &root), "", "seed {seed}"),
            Err(error) => {
                let is_detected = error.to_string().contains("failed to read/uncompress")
                    || matches!(error, Error::Mismatch { .. });
                assert!(is_detected && !file.exists(), "{error}");
            }
        }
    }
}

#[test]
fn pax_sparse_files_are_packed_exactly() {
    let dir = tempfile::tempdir().unwrap();
    let (root, file) = (dir.path().join("tree"), dir.path().join("layer"));
    fs::create_dir(&root).unwrap();
    let sparse = File::create(root.join("sparse")).unwrap();
    sparse.set_len(10 * BLOCK as u64).unwrap();
    for block in [1, 5] {
        sparse.write_all_at(b"data", block * BLOCK as u64 + 7).unwrap();
    }
    assert!(sparse.metadata().unwrap().blocks() < 100);
    for version in ["0.0", "0.1", "1.0"] {
        pack(&file, &tar(&root, &["--format=pax", "--sparse", "--sparse-version", version]))
            .unwrap();
        assert_eq!(differences(&file, &root), "", "{version}");
    }
}

#[test]
fn every_kind_of_difference_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (root, file) = (dir.path().join("tree"), dir.path().join("layer"));
    let create = || {
        drop(fs::remove_dir_all(&root));
        fs::create_dir(&root).unwrap();
        fs::write(root.join("file"), "text").unwrap();
        fs::hard_link(root.join("file"), root.join("hard")).unwrap();
        symlink("file", root.join("soft")).unwrap();
    };
    let error = |options: &[&str]| {
        let expected = Contents::from_tar(tar(&root, options).as_slice()).unwrap();
        let error = compare(Command::new("unsquashfs"), &file, &expected).unwrap_err().to_string();
        create();
        error.trim_start_matches("the layer differs from its files at ").to_owned()
    };
    create();
    pack(&file, &tar(&root, &["--owner=:7"])).unwrap();
    let same = ["--owner=:7"];
    fs::write(root.join("file"), "next").unwrap();
    assert_eq!(error(&same), r#""/file": wrong content"#);
    fs::write(root.join("file"), "").unwrap();
    assert_eq!(error(&same), r#""/file": wrong size"#);
    fs::write(root.join("added"), "").unwrap();
    assert_eq!(error(&same), r#""/added": wrong name"#);
    fs::remove_file(root.join("soft")).unwrap();
    assert_eq!(error(&same), r#""/": wrong number of entries"#);
    fs::remove_file(root.join("soft")).and_then(|()| symlink("fil", root.join("soft"))).unwrap();
    assert_eq!(error(&same), r#""/soft": wrong link target"#);
    assert_eq!(error(&["--owner=:7", "--hard-dereference"]), r#""/hard": wrong type"#);
    assert_eq!(error(&["--owner=:7", "--mode=4711"]), r#""/file": wrong mode"#);
    assert_eq!(error(&["--owner=:8"]), r#""/file": wrong owner"#);
}

#[test]
fn a_damaged_block_is_unreadable() {
    let dir = tempfile::tempdir().unwrap();
    let (root, file) = (dir.path().join("tree"), dir.path().join("layer"));
    fs::create_dir(&root).unwrap();
    fs::write(root.join("text"), "compressible ".repeat(BLOCK)).unwrap();
    pack(&file, &tar(&root, &[])).unwrap();
    read_all(Command::new("unsquashfs"), &file).unwrap();
    File::options().write(true).open(&file).unwrap().write_all_at(&[0xff; 200], 110).unwrap();
    let error = read_all(Command::new("unsquashfs"), &file).unwrap_err().to_string();
    assert!(error.contains("failed to read/uncompress file") && error.contains("text"), "{error}");
}

#[test]
fn failures_leave_no_file_and_name_their_cause() {
    let dir = tempfile::tempdir().unwrap();
    let (root, file) = (dir.path().join("tree"), dir.path().join("layer"));
    random_tree(&root, 0);
    let archive = tar(&root, &[]);
    let half = &archive[..archive.len() / 2 + 1];
    let interrupted =
        from_tar(&file, Times::Kept, |to| to.write_all(half).map_or(Ok(()), |()| Err("cause")));
    assert_eq!((interrupted.unwrap(), file.exists()), (Err("cause"), false));
    assert!(matches!(pack(&file, half), Err(Error::Input(_))) && !file.exists());
    let error = pack(&dir.path().join("missing/layer"), &archive).unwrap_err().to_string();
    assert!(error.starts_with("sqfstar failed") && error.contains("No such file"), "{error}");
}

/// An archive of entries without content: type, name, link target and the owner's name.
fn archive_of(entries: &[(tar::EntryType, &str, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, link, owner) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_size(0);
        header.set_mode(0o750);
        header.set_uid(4_000_000_000);
        header.set_gid(77);
        header.set_username(owner).and_then(|()| header.set_groupname(owner)).unwrap();
        header.set_link_name_literal(link).unwrap();
        builder.append_data(&mut header, name, io::empty()).unwrap();
    }
    builder.into_inner().unwrap()
}

#[test]
fn unusual_archives_are_accepted() {
    use tar::EntryType::{Continuous, Directory, Fifo, Link, Regular, Symlink};
    let archives: [&[_]; 6] = [
        &[],
        &[
            (Continuous, "a/b/file", "", ""),
            (Directory, "a", "", ""),
            (Link, "a/b/file", "a/b/file", ""),
        ],
        &[(Symlink, "soft", "a\\ b\n", ""), (Link, "hard", "soft", "")],
        &[(Fifo, "pipe", "", ""), (Link, "hard", "pipe", "")],
        // Old archives mark a directory only by its slash.
        &[(Regular, "old/", "", ""), (Regular, "old/file", "", "")],
        // The name has another ID on this machine than in the archive.
        &[(Regular, "file", "", "root")],
    ];
    let dir = tempfile::tempdir().unwrap();
    let refused = archives.iter().filter_map(|entries| {
        let error = pack(&dir.path().join("layer"), &archive_of(entries)).err()?;
        Some(format!("{entries:?}: {error}"))
    });
    assert_eq!(refused.collect::<Vec<_>>(), [""; 0]);
}
