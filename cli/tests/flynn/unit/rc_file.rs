//! Tests of `rc::file`.

use std::os::unix::fs::PermissionsExt as _;

use cli::internals::rc::Rc;

const WRITTEN: &str = r#"default = "foo"

[[cluster]]
  Name = "foo"
  Key = "abc"
  TLSPin = "base64="
  ControllerURL = "https://controller.foo.example.com"
  GitURL = ""
  ImageURL = "https://images.foo.example.com"

"#;

#[test]
fn the_file_reads_back_as_written() {
    let rc = Rc::parse(WRITTEN).unwrap();
    assert_eq!(rc.default, "foo");
    assert_eq!(rc.clusters[0].tls_pin, "base64=");
    assert_eq!(rc.to_text(), WRITTEN);
}

#[test]
fn keys_are_read_in_any_case() {
    let rc = Rc::parse("Default='x'\n[[Cluster]]\nname='x'\nCONTROLLERURL='http://h:1'\n").unwrap();
    assert_eq!(rc.default, "x");
    assert_eq!(rc.clusters[0].controller_url, "http://h:1");
}

#[test]
fn without_clusters_the_file_is_empty() {
    assert_eq!(Rc { default: "gone".to_owned(), clusters: vec![] }.to_text(), "");
    assert!(Rc::parse("default = ").is_err());
}

#[test]
fn save_sets_mode_0600_and_follows_symlinks() {
    let dir = tempfile::tempdir().unwrap();
    let (real, link) = (dir.path().join("real"), dir.path().join("link"));
    std::fs::write(&real, "").unwrap();
    std::os::unix::fs::symlink(&real, &link).unwrap();
    let rc = Rc::parse(WRITTEN).unwrap();
    rc.save(&link).unwrap();
    assert_eq!(Rc::load(&real).unwrap(), rc);
    assert!(link.is_symlink());
    assert_eq!(std::fs::metadata(&real).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(Rc::load(&dir.path().join("none")).unwrap(), Rc::default());
}
