//! Tests of `commands::export::image`.

use cli::internals::export_image::{configure, pack_job, select_process, slug_config};
use controller_api::Release;
use kit_oci::DEFAULT_PATH;

fn release() -> Release {
    let json = r#"{"env":{"A":"release"},"processes":{"worker":{"args":["work"]},
        "web":{"args":["/runner/init","start","web"],"env":{"B":"1"},"ports":[{"port":8080,"proto":"tcp"}]}}}"#;
    serde_json::from_str(json).unwrap()
}

#[test]
fn the_build_is_packed_without_shared_volumes() {
    let mut release = Release { artifacts: vec![kit_ids::ArtifactId::random()], ..release() };
    assert_eq!(pack_job(&release).artifacts, []);
    let volumes = serde_json::from_str(r#"[{"path": "/app/public", "name": "public"}]"#);
    release.processes.get_mut("web").unwrap().volumes = volumes.unwrap();
    assert_eq!(pack_job(&release).artifacts, release.artifacts);
}

#[test]
fn image_config_matches_the_release() {
    let manifest = r#"{"_type":"application/vnd.flynn.image.manifest.v1+json","entrypoints":{"_default":
        {"env":{"HOME":"/app","A":"image"},"cwd":"/app","args":["/runner/init","bash"],"uid":5000,"gid":5000}}}"#;
    let manifests = [serde_json::from_str(manifest).unwrap()];
    let release = release();
    let (name, process) = select_process(&release, None).unwrap();
    let mut config = slug_config(&manifests, name).config;
    configure(&mut config, &release, process);
    assert_eq!((config.user.as_str(), config.working_dir.as_str()), ("5000:5000", "/app"));
    assert_eq!(config.cmd, ["/runner/init", "start", "web"]);
    let path = format!("PATH={DEFAULT_PATH}");
    assert_eq!(config.env, ["A=release", "B=1", "HOME=/app", &path, "PORT=8080"]);
    assert!(config.exposed_ports.contains_key("8080/tcp"));
}

#[test]
fn process_type_is_selected() {
    let mut release = release();
    assert_eq!(select_process(&release, Some("worker")).unwrap().0, "worker");
    let error = select_process(&release, Some("x")).unwrap_err().to_string();
    assert_eq!(error, r#"unknown process type "x" (available: web, worker)"#);
    release.processes.remove("web");
    assert_eq!(select_process(&release, None).unwrap().0, "worker");
}
