//! The comparison of the client's version with the cluster's.

use controller_api::{VERSION, VERSION_HEADER};
use fixture::{KEY, On, PASSWORD, TestCluster};
use kit_http::{Client, Request};

use crate::demo::Demo;

const HINT: &str = "2| hint: update the cluster with `flynn-host update`, or download its own client from its dashboard";

#[tokio::test]
async fn an_older_cluster_is_refused_before_any_change() {
    let demo = Demo::start().await;
    for (version, shown) in
        [(None, "0.6.0 or earlier"), (Some("dev"), "0.6.0 or earlier"), (Some("0.5"), "0.5")]
    {
        demo.proxy.report_version(version);
        let error =
            format!("2| error: the cluster runs Flynn {shown}, which is older than this client");
        for words in ["apps", "create shop", "-a demo env set A=1", "-a demo delete -y"] {
            demo.check(words, 1, &[&error, HINT]).await;
        }
    }
    demo.assert_unchanged();
}

#[tokio::test]
async fn the_same_and_newer_versions_are_accepted() {
    let demo = Demo::start().await;
    let build = format!("{VERSION}.0+20270110042820.6a53a125ab");
    for version in [VERSION, build.as_str(), "0.1000", "1000.0"] {
        demo.proxy.report_version(Some(version));
        demo.succeeds("create").await;
    }
}

#[tokio::test]
async fn only_a_command_that_begins_with_a_change_needs_another_request() {
    let demo = Demo::start().await;
    demo.succeeds("apps").await;
    demo.succeeds("-a demo env set A=1").await;
    assert_eq!(demo.proxy.pings(), 0);

    demo.succeeds("create shop").await;
    assert_eq!(demo.proxy.pings(), 1);
}

#[tokio::test]
async fn the_config_file_can_be_set_up_for_an_older_cluster() {
    let demo = Demo::start().await;
    let dev = demo.user("dev", "viewer", On::App("demo")).await;
    demo.set_password(&dev).await;
    demo.proxy.report_version(None);

    let login = "login -f --email dev@example.com --password-stdin";
    let output = demo.user.flynn_answering(login, &format!("{PASSWORD}\n")).await;
    assert_eq!(output.status, 0, "{output:?}");
    for words in ["logout", "cluster", "version"] {
        demo.succeeds(words).await;
    }
}

#[tokio::test]
async fn every_response_of_the_controller_names_its_version() {
    let cluster = TestCluster::start().await;
    let anonymous = Client::new(&cluster.url()).unwrap();
    let admin = Client::builder(&cluster.url()).key(KEY).build().unwrap();
    for client in [anonymous, admin] {
        for path in ["/ping", "/apps", "/unknown"] {
            let response = client.send_raw(Request::get(path)).await.unwrap();
            assert_eq!(response.headers()[VERSION_HEADER], VERSION, "{path}");
        }
    }
}
