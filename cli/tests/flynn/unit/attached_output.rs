//! Tests of `attached::output`.

use std::io::Write as _;
use std::path::Path;

use cli::internals::attached_output::Output;

#[test]
fn file_appears_only_when_complete() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("dump");
    let files = || std::fs::read_dir(directory.path()).unwrap().count();
    let mut output = Output::begin(&path).unwrap();
    output.write_all(b"half").unwrap();
    assert!(!path.exists());
    drop(output);
    assert_eq!(files(), 0);

    std::fs::write(&path, "yesterday's").unwrap();
    drop(Output::begin(&path).unwrap());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "yesterday's");
    let mut output = Output::begin(&path).unwrap();
    output.write_all(b"today's").unwrap();
    output.finish().unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "today's");
    assert_eq!(files(), 1);
    assert!(Output::begin(&directory.path().join("no/such/directory")).is_err());
}

#[cfg(unix)]
#[test]
fn only_an_unsupported_sync_is_retried() {
    use cli::internals::attached_output::fall_back_to_fsync;
    use rustix::io::Errno;
    let file = tempfile::tempfile().unwrap();
    fall_back_to_fsync(Errno::NOTSUP.into(), &file).unwrap();
    // A second attempt would succeed although the data is lost.
    assert!(fall_back_to_fsync(Errno::IO.into(), &file).is_err());
}

#[test]
fn devices_are_written_to_and_not_replaced() {
    let mut output = Output::begin(Path::new("/dev/null")).unwrap();
    output.write_all(b"x").unwrap();
    output.finish().unwrap();
    assert!(!std::fs::metadata("/dev/null").unwrap().is_file());
}
