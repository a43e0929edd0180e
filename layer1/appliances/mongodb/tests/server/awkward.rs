//! The awkward collections and values of `tests/data` survive every kind of copy, as a step of the provider's test.

use std::ffi::OsString;
use std::fs::File;
use std::path::Path;

use appliance_api::provider::{CopyMode, MoveStep, Provisioned, RecreateRequest};
use appliance_mongodb::wire::Connection;
use kit_http::encode_component;
use serde_json::json;
use tokio::process::Command;

use crate::dumps::{dump, restore};
use crate::support::{Provider, login, report};

async fn run(shell: &[OsString], resource: &Provisioned, script: &str) -> String {
    let script = File::open(format!("../../../tests/data/awkward/{script}")).unwrap();
    let mut node = Command::new("node");
    node.args(shell).env("MONGO_URL", &resource.env["MONGO_URL"]).stdin(script);
    let output = node.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) async fn awkward_data_survives(provider: &Provider, directory: &Path) {
    let version = Command::new("node").arg("--version").output().await.unwrap().stdout;
    if version.as_slice() < b"v20".as_slice() {
        return report("unsupported: the console requires Node.js 20, as in the image");
    }
    let (shop, copy) = (provider.create().await, provider.create().await);
    let shell = appliance_mongodb::console::install(&provider.seed, &login(&shop), directory).await;
    let shell = shell.unwrap();
    run(&shell, &shop, "mongodb.js").await;
    let expected = run(&shell, &shop, "mongodb-fingerprint.js").await;
    let check = async |resource: &Provisioned| {
        let found = run(&shell, resource, "mongodb-fingerprint.js").await;
        let differs = expected.lines().zip(found.lines()).find(|(one, other)| one != other);
        assert!(found == expected, "{differs:#?}");
    };
    let archive = dump(provider, &shop).await;

    // A move copies a locked database, and compares both.
    let step = async |on: &Provisioned, step: MoveStep| {
        provider.client.move_step(on, &step).await.unwrap()
    };
    let login = login(&shop);
    let mut session = Connection::open_primary(&provider.seed, &login).await.unwrap();
    let mut can_write = async || {
        let delete = json!({"delete": "absent", "deletes": [{"q": {}, "limit": 1}]});
        session.run(&login.database, delete).await.is_ok()
    };
    step(&shop, MoveStep::Lock).await;
    assert!(!can_write().await);
    let original = step(&shop, MoveStep::Checksum).await;
    assert!(!original.differences(&step(&copy, MoveStep::Checksum).await).is_empty());
    let data = provider.client.export(&shop, CopyMode::Locked).await.unwrap().into_data();
    let import = provider.client.import(&copy, CopyMode::Locked, |it| it.body_stream(data)).await;
    assert_eq!(import.unwrap().finish(|_| {}).await.unwrap(), [""; 0]);
    assert_eq!(original.differences(&step(&copy, MoveStep::Checksum).await), [""; 0]);
    step(&shop, MoveStep::Unlock).await;
    assert!(can_write().await, "an open connection has not got its access back");
    check(&copy).await;
    assert_eq!(restore(provider, &shop, archive.clone()).await, Ok(Vec::new()));
    check(&shop).await;
    provider.client.reset(&copy).await.unwrap().finish(|_| {}).await.unwrap();
    let left = provider.connect(&copy).await.unwrap().query(json!({"listCollections": 1})).await;
    assert!(left.is_empty(), "{left:?}");

    // A cluster restore recreates the resource, and loads its dump.
    let path = format!("/databases?id={}&now=true", encode_component(&shop.id));
    provider.http.delete(&path).await.unwrap();
    let recreate = RecreateRequest { resource: shop.clone(), servers: 1 };
    provider.client.recreate(&recreate).await.unwrap();
    assert_eq!(restore(provider, &shop, archive).await, Ok(Vec::new()));
    check(&shop).await;
}
