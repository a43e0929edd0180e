//! The URL of a store, and data directories of the other kind of store.

use discoverd::{Config, EtcdConfig, StartError};
use kit_etcd::{Credentials, Settings};
use kit_tasks::Tasks;

use crate::support::{Server, config};

#[test]
fn invalid_settings_are_explained_without_their_secrets() {
    let none = Credentials::default;
    let secret = || Some("hunter2".to_owned());
    let settings =
        Settings::new("etcd://u@a,[::1]:9/b/c/", &Credentials { password: secret(), ..none() });
    let settings = settings.unwrap();
    assert_eq!((settings.prefix().as_str(), settings.has_host_names()), ("/b/c/", true));
    assert!(!format!("{settings} {settings:?}").contains("hunter2"));
    for (url, credentials, want) in [
        ("https://a/p", none(), "unknown scheme"),
        ("etcd://a", none(), "prefix is missing"),
        ("etcd://a//", none(), "prefix is missing"),
        ("etcd://a/p?password=hunter2", none(), "a prefix consists of"),
        ("etcd:///p", none(), "an endpoint is not"),
        ("etcd://a,/p", none(), "an endpoint is not"),
        ("etcd://a:/p", none(), "an endpoint is not"),
        ("etcd://a:65536/p", none(), "an endpoint is not"),
        ("etcd://u:hunter2@a/p", none(), "must not contain a password"),
        ("etcd://u:hunter2/@@a/p", none(), "must not contain a password"),
        ("etcd://u@a/p", none(), "a user was given without a password"),
        ("etcd://a/p", Credentials { password: secret(), ..none() }, "without a user"),
        ("etcd://a/p", Credentials { key: secret(), ..none() }, "without a client certificate"),
        ("etcd://a/p", Credentials { ca: secret(), ..none() }, "cannot use the store's CA"),
    ] {
        let error = Settings::new(url, &credentials).unwrap_err().to_string();
        assert!(error.contains(want) && !error.contains("hunter2"), "{url}: {error}");
    }
}

#[tokio::test]
async fn a_server_does_not_start_on_the_data_of_the_other_store() {
    let (raft, etcd) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    Server::start(config(raft.path())).await.stop().await;
    std::fs::write(etcd.path().join("etcd-copy"), "").unwrap();
    let settings = Settings::new("etcd://127.0.0.1:1/p", &Credentials::default()).unwrap();
    let on_etcd = Config { etcd: Some(EtcdConfig::new(settings, "a")), ..config(raft.path()) };
    for config in [on_etcd, config(etcd.path())] {
        let started = discoverd::start(config, &Tasks::root("test")).await;
        assert!(matches!(started, Err(StartError::OtherStore(_))), "{started:?}");
    }
}
