//! Start commands and configuration files.

use controller_api::ReleaseFile;
use controller_api::files::FilesChange;
use fixture::On;

use crate::browser::Site;

#[tokio::test]
async fn a_start_command_is_shown_changed_and_reset() {
    let site = Site::start().await;
    let cluster = &site.cluster;
    cluster.app("shop").await;
    let deployer = site.login("ada", "deployer", On::App("shop")).await;
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    for (text, want) in [
        ("serve --verbose", Some(vec!["serve", "--verbose"])),
        ("serve --port $PORT", Some(vec!["/bin/sh", "-c", "serve --port $PORT"])),
        ("", None),
    ] {
        let done = deployer.post("/apps/shop/processes/web/command", &[("command", text)]).await;
        assert_eq!(done.status, 303, "{done:?}");
        cluster.settle("shop").await;
        let command = cluster.api().app_release("shop").await.unwrap().run_settings("web").command;
        assert_eq!(serde_json::json!(command), serde_json::json!(want));
        let page = deployer.get("/apps/shop/settings").await.body;
        assert!(page.contains(&format!(r#"value="{text}""#)), "{page}");
        assert_eq!(page.contains("<code>/bin/web</code>"), text.is_empty(), "{page}");
        assert!(!viewer.get("/apps/shop/settings").await.body.contains("serve --"));
    }
}

#[tokio::test]
async fn files_are_added_edited_and_removed() {
    const PAGE: &str = "/apps/shop/files";
    let site = Site::start().await;
    let (cluster, api) = (&site.cluster, site.cluster.api());
    cluster.app("shop").await;
    let (path, content) = ("/etc/dos.ini".to_owned(), b"key=s3cret\r\n".to_vec());
    let file = ReleaseFile { path, content, mode: Some(0o600), ..ReleaseFile::default() };
    api.change_files("shop", &FilesChange { set: vec![file], remove: Vec::new() }).await.unwrap();
    cluster.settle("shop").await;
    let deployer = site.login("ada", "deployer", On::App("shop")).await;
    let viewer = site.login("bob", "viewer", On::App("shop")).await;
    for browser in [&deployer, &viewer] {
        let page = browser.get(PAGE).await.body;
        assert!(page.contains("/etc/dos.ini") && !page.contains("s3cret"), "{page}");
    }
    let editor = format!("{PAGE}?edit=%2Fetc%2Fdos.ini");
    let page = deployer.get(&editor).await.body;
    assert!(page.contains("key=s3cret") && page.contains("--mode 600"), "{page}");
    let unchanged = [("_page", PAGE), ("content", "key=s3cret\r\n")];
    let done = deployer.post(&format!("{PAGE}/%2Fetc%2Fdos.ini/save"), &unchanged).await;
    assert_eq!(done.notice, "Nothing differs from the current release.");
    assert_eq!(viewer.get(&editor).await.status, 403);

    let post = async |action: &str, path: &str| {
        let fields = [("_page", PAGE), ("path", path), ("content", "a\r\nb\r\n")];
        let status = deployer.post(&format!("{PAGE}{action}"), &fields).await.status;
        cluster.settle("shop").await;
        status
    };
    assert_eq!(post("", "/etc/dos.ini").await, 422);
    assert_ne!(post("", "relative.conf").await, 303);
    assert_eq!(post("", "/etc/app.conf").await, 303);
    assert_eq!(post("/%2Fetc%2Fdos.ini/save", "").await, 303);
    let files = api.files("shop").await.unwrap();
    assert_eq!(files[0].content, b"a\nb\n");
    assert_eq!((files[1].content.as_slice(), files[1].mode), (&b"a\r\nb\r\n"[..], Some(0o600)));
    assert_eq!(post("/%2Fetc%2Fdos.ini/remove", "").await, 303);
    assert_eq!(api.files("shop").await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_change_of_team_moves_databases_and_protects_removed_ones() {
    use controller_api::{OperationKind, OperationRequest};

    let site = Site::start().await;
    let cluster = &site.cluster;
    let api = cluster.api();
    cluster.team_app("old", "shop").await;
    let _server = cluster.team_server("old", "17").await;
    let add = OperationRequest::new(OperationKind::Add, "postgres");
    let added = api.start_operation("shop", &add).await.unwrap();
    let id = api.follow_operation(added, |_| {}).await.unwrap().resource.unwrap();
    let admin = site.login("ada", "cluster-admin", On::Cluster).await;
    cluster.team("new").await;
    let _new_server = cluster.team_server("new", "17").await;
    let fields = [("_page", "/apps/shop/settings"), ("team", "new")];
    let moved = admin.post("/apps/shop/move", &fields).await;
    assert_eq!(moved.status, 303, "{moved:?}");
    let mut started = api.operations("shop").await.unwrap().into_iter();
    let rotation = started.find(|operation| operation.kind == OperationKind::Rotate).unwrap();
    assert_eq!(api.follow_operation(rotation, |_| {}).await.unwrap().error, None);
    assert_eq!(api.exposed_databases().await.unwrap(), []);

    // The database stays on the server of a team that the app has left.
    let only_app = r#"{"team": "default", "move_databases": false, "rotate_passwords": false}"#;
    cluster.put("/apps/shop/team", only_app).await.ok();
    let remove = OperationRequest::for_resource(OperationKind::Remove, "postgres", &id);
    let removal = api.start_operation("shop", &remove).await.unwrap();
    assert_eq!(api.follow_operation(removal, |_| {}).await.unwrap().error, None);
    let refused =
        admin.post("/teams/new/delete", &[("_page", "/teams/new"), ("confirm", "new")]).await;
    assert!(refused.body.contains(r#"name="destroy""#), "{refused:?}");
    let done = admin.post("/teams/new/delete", &[("confirm", "new"), ("destroy", "on")]).await;
    assert_eq!(done.status, 303, "{done:?}");
}
