//! Packages come from a mirror, a local file or another job, and only with the pinned checksum.

use appliance_mongodb::packages::{Origin, SERVER, SERVER_VERSION, SHELL, Store};
use appliance_provider::Secret;
use axum::Router;
use axum::http::Method;
use axum::routing::get;
use kit_http::{Client, Request};
use kit_tasks::Tasks;

use crate::support::{ANY_PORT, cached};

#[tokio::test]
async fn only_pinned_packages_are_stored() {
    kit_tls::install_provider();
    let (tasks, directory) = (Tasks::root("test"), tempfile::tempdir().unwrap());
    let serve = async |router: Router| {
        let listener = tokio::net::TcpListener::bind(ANY_PORT).await.unwrap();
        format!("http://{}", kit_http::serve(&tasks, listener, router).unwrap().addr())
    };
    let store = |name: &str, mirror: String| Store {
        directory: directory.path().join(name),
        origin: Origin { mirror: Some(mirror), ..Origin::default() },
    };
    let complete =
        serve(Store { directory: cached("packages"), origin: Origin::default() }.routes()).await;
    let forged = serve(Router::new().route("/{file}", get(async || "something else"))).await;

    let offline = store("offline", forged.clone());
    let error = format!("{:#}", offline.fetch(SHELL, &[]).await.unwrap_err());
    assert!(error.contains("checksum mismatch"), "{error}");
    assert_eq!(std::fs::read_dir(&offline.directory).unwrap().count(), 0);
    let empty =
        serve(offline.routes().merge(offline.import_route(&Secret("key".to_owned())))).await;
    let (program, older) =
        (offline.directory.join("mongod"), offline.directory.join("mongodb-8.0.1.conda"));
    for file in [&program, &older] {
        std::fs::write(file, "an older release").unwrap();
    }
    offline.install_server(&program, &[empty.clone(), complete.clone()]).await.unwrap();
    assert!(!older.exists() && SERVER.file.starts_with(&format!("mongodb-{SERVER_VERSION}-")));
    assert_eq!(std::fs::metadata(program).unwrap().len(), 209_361_992);
    std::fs::write(offline.path(SERVER), "damaged").unwrap();
    offline.unpack_server(&offline.directory.join("other")).unwrap_err();
    assert!(!offline.path(SERVER).exists(), "it is fetched again");

    let private = store("private", empty.replace("://", "://user:hunter2@"));
    let error = format!("{:#}", private.fetch(SHELL, &[]).await.unwrap_err());
    assert!(error.contains("MONGODB_MIRROR") && !error.contains("hunter2"), "{error}");

    let import = async |key: &str, body: &[u8]| {
        let request = Request::new(Method::PUT, "/packages").body(body.to_vec());
        let sent = Client::builder(&empty).key(key).build().unwrap().send(request).await;
        sent.map(drop).map_err(|error| error.to_string())
    };
    assert!(import("wrong", b"x").await.unwrap_err().contains("only jobs of the provider's app"));
    assert!(import("key", b"x").await.unwrap_err().contains("checksum mismatch"));
    import("key", &std::fs::read(cached("packages").join(SHELL.file)).unwrap()).await.unwrap();
    assert!(offline.path(SHELL).exists());

    store("mirrored", format!("{complete}/packages/")).fetch(SHELL, &[]).await.unwrap();
}
