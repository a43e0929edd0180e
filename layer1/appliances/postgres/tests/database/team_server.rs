//! A team's server: its pinned version, the locales of its databases, and who may use its socket.

use std::path::Path;

use appliance_api::provider::{LOCALE_VARIABLE, ProviderClient, Provisioned, RecreateRequest};
use appliance_postgres::peer;
use discoverd_api::{Client, Servers};
use kit_tasks::{Running, Tasks};
use serde_json::{Value, json};

use crate::single_server::{provisioner, provisioner_of, uninitialized_volume, until_running};
use crate::support::{TIMEOUT, config, free_port, query, superuser};

/// The version of the image `postgres`. Another one needs an image and a template of its own.
const VERSION: u32 = 17;
const ORDER: &str =
    "SELECT string_agg(x, ' ' ORDER BY x) FROM unnest('{apple,Zebra,ärger}'::text[]) x";

async fn start(
    volume: &Path,
    port: u16,
    team_version: Option<u32>,
    tasks: &Tasks,
) -> std::io::Result<Running> {
    let discoverd = Client::new(&Servers::parse("127.0.0.1:1")).unwrap();
    peer::start(peer::Config { team_version, ..config(volume, port) }, discoverd, tasks).await
}

async fn order(resource: &Provisioned) -> String {
    query(&resource.env["DATABASE_URL"], ORDER).await.unwrap().concat()
}

#[tokio::test]
async fn a_server_does_not_start_with_another_major_version() {
    for (data, pinned, reason) in [
        (Some("15\n"), None, "pinned to PostgreSQL 15, which its image lacks"),
        (None, Some(15), "pinned to PostgreSQL 15, which its image lacks"),
        (Some("15\n"), Some(VERSION), "data is of PostgreSQL 15"),
    ] {
        let (volume, tasks) = (uninitialized_volume(), Tasks::root("test"));
        if let Some(data) = data {
            std::fs::create_dir(volume.path().join("db")).unwrap();
            std::fs::write(volume.path().join("db/PG_VERSION"), data).unwrap();
        }
        let error = start(volume.path(), free_port(), pinned, &tasks).await.map(drop).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_keep_their_locale_and_only_the_driver_uses_the_socket() {
    let (volume, port, tasks) = (uninitialized_volume(), free_port(), Tasks::root("test"));
    let running = start(volume.path(), port, Some(VERSION), &tasks).await.unwrap();
    let driver = kit_http::Client::new(&format!("http://{}", running.addr())).unwrap();
    let status = until_running(&driver).await;
    assert!(status["database"]["version"].as_str().unwrap().starts_with("17."), "{status}");

    let api = provisioner_of(port, true, &tasks).await;
    let provider = ProviderClient::new(api.clone(), "/databases");
    let create = async |body: Value| api.post_json::<_, Provisioned>("/databases", &body).await;
    assert_eq!(order(&create(json!({})).await.unwrap()).await, "apple ärger Zebra");
    for locale in ["xx_XX.UTF-8", "de_DE@euro", "C'; --", ""] {
        let error = create(json!({"locale": locale})).await.unwrap_err();
        let message = &error.api().unwrap().message;
        assert!(message.ends_with("such as de_DE.UTF-8"), "{locale}: {message}");
    }

    let swedish = create(json!({"locale": "sv_SE"})).await.unwrap();
    provider.reset(&swedish).await.unwrap().finish(|_| {}).await.unwrap();
    let swedish = provider.rotate(&swedish).await.unwrap();
    assert_eq!(swedish.env[LOCALE_VARIABLE], "sv_SE.UTF-8");
    assert_eq!(order(&swedish).await, "apple Zebra ärger");

    // A move or a cluster restore must not change the order of a database from the shared server either.
    let shared = provisioner(port, &tasks).await;
    let old: Provisioned = shared.post_json("/databases", &Value::Null).await.unwrap();
    assert!(!old.env.contains_key(LOCALE_VARIABLE));
    for (resource, expected) in [(swedish, "apple Zebra ärger"), (old, "Zebra apple ärger")] {
        api.delete(&format!("/databases?id={}&now=true", resource.id)).await.unwrap();
        let request = RecreateRequest { resource, servers: 1 };
        provider.recreate(&request).await.unwrap();
        assert_eq!(order(&request.resource).await, expected);
    }

    let socket = volume.path().join("socket");
    let connect = format!(
        "CREATE EXTENSION dblink; SELECT dblink_connect('host={} port={port} user=postgres')",
        socket.display()
    );
    let error = query(&superuser(port), &connect).await.unwrap_err();
    let detail = error.as_db_error().unwrap().detail().unwrap();
    assert!(detail.contains("Peer authentication failed"), "{detail}");
    tasks.shutdown(TIMEOUT).await;
}
