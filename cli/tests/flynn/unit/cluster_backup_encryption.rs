//! Tests of `commands::cluster::backup::encryption`.

use std::io::Write as _;
use std::process::Command;

use cli::internals::attached_output::Output;
use cli::internals::cluster_backup_encryption::Encryption;

#[test]
fn the_private_key_decrypts_the_output() {
    let directory = tempfile::tempdir().unwrap();
    let run = |program, args: &[&str]| {
        let done = Command::new(program).args(args).current_dir(&directory).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    run("age-keygen", &["-o", "key"]);
    let keys = [run("age-keygen", &["-y", "key"]).trim().to_owned()];
    let text = "more than a pipe holds ".repeat(50_000);
    let mut encryption = Encryption::start(&keys, Vec::new()).unwrap();
    encryption.input.write_all(text.as_bytes()).unwrap();
    std::fs::write(directory.path().join("backup"), encryption.finish().unwrap()).unwrap();
    assert!(run("age", &["-d", "-i", "key", "backup"]) == text, "the decrypted text differs");

    let output = Output::begin(&directory.path().join("cancelled")).unwrap();
    drop(Encryption::start(&keys, output).unwrap());
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2, "a partial file is left");
}

#[test]
fn an_invalid_key_is_reported() {
    let encryption = Encryption::start(&["age1wrong".to_owned()], Vec::new()).unwrap();
    let error = encryption.finish().unwrap_err().to_string();
    assert!(error.starts_with("no backup was made: ") && error.contains("age1wrong"), "{error}");
}
