//! Tests of `image::login`.

use cli::Environment;
use cli::internals::image_login::{Login, find};

fn home(config: &str) -> (tempfile::TempDir, Environment) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join(".docker")).unwrap();
    std::fs::write(dir.path().join(".docker/config.json"), config).unwrap();
    let environment = Environment { home: Some(dir.path().to_owned()), ..Environment::default() };
    (dir, environment)
}

#[test]
fn credentials_come_from_docker_config() {
    let config = r#"{"auths": {"https://index.docker.io/v1/": {"auth": "aHVi"}, "ghcr.io": {"auth": "Z2g="},
        "x.azurecr.io": {"auth": "eA==", "identitytoken": "t"}}}"#;
    let (_dir, environment) = home(config);
    let find = |registry| find(registry, &environment).unwrap();
    assert_eq!(find("docker.io"), Some(Login::Password("aHVi".to_owned())));
    assert_eq!(find("ghcr.io"), Some(Login::Password("Z2g=".to_owned())));
    assert_eq!(find("x.azurecr.io"), Some(Login::Token("t".to_owned())));
    assert_eq!(find("quay.io"), None);
    assert_eq!(
        cli::internals::image_login::find("quay.io", &Environment::default()).unwrap(),
        None
    );
}

#[test]
fn credentials_come_from_podman_if_docker_has_none() {
    let (dir, environment) = home(r#"{"auths": {"ghcr.io": {"auth": "ZG9ja2Vy"}}}"#);
    let file = dir.path().join("auth.json");
    let text = r#"{"auths": {"ghcr.io": {"auth": "cG9k"}, "docker.io": {"auth": "aHVi"}}}"#;
    std::fs::write(&file, text).unwrap();
    let environment = Environment { podman_auth: Some(file), ..environment };
    let find = |registry| find(registry, &environment).unwrap();
    assert_eq!(find("ghcr.io"), Some(Login::Password("ZG9ja2Vy".to_owned())));
    assert_eq!(find("docker.io"), Some(Login::Password("aHVi".to_owned())));
}

#[test]
fn credential_helpers_are_used() {
    let (_dir, environment) = home(r#"{"credsStore": "test", "auths": {"ghcr.io": {}}}"#);
    let programs = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs");
    let environment = Environment { path: Some(programs.into()), ..environment };
    let known = find("ghcr.io", &environment).unwrap();
    assert_eq!(known, Some(Login::Password("bWU6cHc=".to_owned())));
    assert_eq!(find("quay.io", &environment).unwrap(), None);
}
