//! Tests of `commands::cluster::backup`.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::RawQuery;
use axum::routing::get;
use cli::internals::cluster_backup::{Args, create, store};
use cli::internals::cluster_backup_place::Place;
use cli::internals::connection::connect_to_any_version;
use cli::internals::rc::Cluster;
use controller_api::{Client as Controller, ClusterBackup};
use sha2::{Digest as _, Sha512};

use super::parse_args;

const ID: &str = "0a000000-0000-4000-8000-000000000001";
const DATABASES: &str = "databases only";

/// A backup with volumes fills the disk. The space is free again when the fallback lists the volumes.
fn controller(is_full: &'static AtomicBool) -> axum::Router {
    let backup = move |RawQuery(query): RawQuery| async move {
        if query.as_deref() != Some("volumes=false") {
            is_full.store(true, Ordering::SeqCst);
            std::future::pending::<()>().await;
        }
        DATABASES
    };
    let volumes = move || async move {
        is_full.store(false, Ordering::SeqCst);
        format!(r#"[{{"app":"{ID}","type":"data","job_type":"web","path":"/data"}}]"#)
    };
    let sum = hex::encode(Sha512::digest(DATABASES));
    let data = serde_json::json!({"status": "complete", "sha512": sum, "warnings": ["a\u{1b}[2J"]});
    axum::Router::new()
        .route("/backup", get(backup))
        .route("/volumes", get(volumes))
        .route("/apps", get(format!(r#"[{{"id":"{ID}","name":"shop"}}]"#)))
        .route("/apps/controller", get(format!(r#"{{"id":"{ID}"}}"#)))
        .route("/events", get(format!(r#"[{{"data":{data}}}]"#)))
}

async fn listen() -> (tokio::net::TcpListener, Controller) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let controller_url = format!("http://{}", listener.local_addr().unwrap());
    let cluster = Cluster { controller_url, ..Default::default() };
    (listener, connect_to_any_version(&cluster).unwrap())
}

#[tokio::test]
async fn warnings_are_filtered() {
    static IS_FULL: AtomicBool = AtomicBool::new(false);
    let ((listener, client), directory) = (listen().await, tempfile::tempdir().unwrap());
    let args: Args = parse_args(&["--quiet", "--no-volumes"]);
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    tokio::select! {
        created = create(&client, &args, directory.path(), &mut stdout, &mut stderr) => created.unwrap(),
        served = axum::serve(listener, controller(&IS_FULL)) => panic!("{served:?}"),
    }
    assert_eq!(String::from_utf8(stderr).unwrap(), "warning: a\\u001b[2J\n");
}

#[tokio::test]
async fn a_full_disk_falls_back_to_an_incomplete_backup_without_volumes() {
    static IS_FULL: AtomicBool = AtomicBool::new(false);
    let (listener, client) = listen().await;
    let directory = tempfile::tempdir().unwrap();
    let place = Place::new(".", directory.path()).unwrap();
    let args: Args = parse_args(&["--quiet"]);
    let is_full = |_: &Path| IS_FULL.load(Ordering::SeqCst);
    let (name, ClusterBackup { failed_databases: missing, .. }) = tokio::select! {
        stored = store(&client, &place, &args, &is_full) => stored.unwrap(),
        served = axum::serve(listener, controller(&IS_FULL)) => panic!("{served:?}"),
    };
    assert!(name.file_name().ends_with("-incomplete.tar"), "{name:?}");
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 1, "a partial file is left");
    let content = std::fs::read_to_string(directory.path().join(name.file_name())).unwrap();
    assert_eq!(content, DATABASES);
    let warning = "the files in shop web:/data are not in the backup: the disk of";
    assert!(matches!(&missing[..], [only] if only.starts_with(warning)), "{missing:?}");
}
