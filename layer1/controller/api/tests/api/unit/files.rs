//! Unit tests of `files`.

use controller_api::files::{FileError, MAX_BYTES, MAX_FILES, all, check, paths, redact, set};
use controller_api::{Release, ReleaseFile};

fn file(path: &str, size: usize) -> ReleaseFile {
    ReleaseFile { path: path.to_owned(), content: vec![0xff; size], ..ReleaseFile::default() }
}

#[test]
fn files_round_trip_until_they_are_redacted() {
    let mut release = Release::default();
    let secret = ReleaseFile { mode: Some(0o400), uid: Some(0), ..file("/b", MAX_BYTES) };
    set(&mut release, &secret);
    set(&mut release, &file("/a", 0));
    assert_eq!(all(&release), Ok(vec![file("/a", 0), secret]));
    redact(&mut release);
    assert_eq!(Vec::from_iter(paths(&release)), ["/a", "/b"]);
    assert_eq!(all(&release), Err(FileError::Metadata("/a".to_owned())));
}

#[test]
fn conflicts_and_limits_are_refused() {
    assert_eq!(check(&[file("/a", MAX_BYTES), file("/a.b", 0), file("/ab/c", 0)]), Ok(()));
    let too_large = check(&[file("/a", MAX_BYTES), file("/b", 1)]);
    assert_eq!(too_large, Err(FileError::TooLarge(MAX_BYTES + 1)));
    let many = Vec::from_iter((0..=MAX_FILES).map(|at| file(&format!("/{at}"), 0)));
    assert_eq!(check(&many), Err(FileError::TooMany(MAX_FILES + 1)));
    assert!(matches!(check(&[file("/a", 0), file("/a", 0)]), Err(FileError::Duplicate(_))));
    let nested = check(&[file("/a", 0), file("/a.b", 0), file("/a/b/c", 0)]);
    assert!(matches!(nested, Err(FileError::Nested { .. })));
}
