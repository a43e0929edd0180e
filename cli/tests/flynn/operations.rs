//! The commands that start an operation of the controller and follow it.

use controller_api::{OperationKind, OperationRequest};
use fixture::{Call, TestCluster, eventually};
use kit_http::ApiError;

use crate::invocation::TestUser;

async fn resource_of(cluster: &TestCluster, app: &str) -> String {
    cluster.api().app_resources(app).await.unwrap()[0].id.as_ref().unwrap().to_string()
}

#[tokio::test]
async fn a_database_is_shared_rotated_and_detached() {
    let cluster = TestCluster::start().await;
    let (user, postgres) = (TestUser::of(&cluster), cluster.provider("postgres"));
    for app in ["shop", "reports"] {
        cluster.app(app).await;
    }
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let id = resource_of(&cluster, "shop").await;
    let output = user.flynn(&format!("-a reports resource attach --as shop postgres {id}")).await;
    assert!(
        output.err.contains(&format!("Attached resource {id} and created release")),
        "{output:?}"
    );

    let output = user.flynn("-a shop pg credentials rotate").await;
    assert!(
        output.status == 0 && output.err.contains("reports has the new password"),
        "{output:?}"
    );
    assert!(postgres.connect(&cluster.env("reports").await["SHOP_URL"]).is_some());

    let output = user.flynn("-a shop resource remove postgres").await;
    assert!(
        format!("{output:?}").contains("These apps also use it: reports. Are you sure"),
        "{output:?}"
    );

    assert_eq!(user.flynn("-a reports resource detach postgres").await.status, 0);
    assert!(!cluster.env("reports").await.contains_key("SHOP_URL"));
    let output = user.flynn("-a shop resource detach postgres").await;
    assert!(
        output.status == 1 && output.err.contains("no other app has this resource"),
        "{output:?}"
    );
}

#[tokio::test]
async fn the_command_that_a_fork_prints_returns_to_the_old_database() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.app("shop").await;
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let before = cluster.env("shop").await;
    let output = user.flynn("-a shop pg fork -y shop").await;
    assert_ne!(cluster.env("shop").await, before, "{output:?}");
    assert!(output.err.contains("its writes go to its current database"), "{output:?}");
    let command = output
        .err
        .lines()
        .find_map(|line| line.strip_prefix("To return to the old database: flynn "));
    assert_eq!(user.flynn(command.unwrap()).await.status, 0);
    assert_eq!(cluster.env("shop").await, before);
}

#[tokio::test]
async fn an_operation_without_its_client_is_listed_and_followed() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.app("shop").await;
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let id = resource_of(&cluster, "shop").await.parse().unwrap();
    let pause = cluster.provider("postgres").pause_after(Call::Rotate);
    let request = OperationRequest::for_resource(OperationKind::Rotate, "postgres", &id);
    let started = cluster.api().start_operation("shop", &request).await.unwrap();
    pause.reached().await;
    let output = user.flynn("-a shop pg info").await;
    assert!(output.out.contains("an operation (rotate) is running"), "{output:?}");
    let output = user.flynn("-a shop resource operations").await;
    assert!(output.out.lines().nth(1).unwrap().contains("running"), "{output:?}");
    drop(pause);
    let output = user.flynn(&format!("-a shop resource operations {}", started.id)).await;
    assert!(output.status == 0 && output.err.contains("shop has the new password"), "{output:?}");
}

#[tokio::test]
async fn a_cancellation_succeeds_only_if_it_has_ended_the_operation() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    let postgres = cluster.provider("postgres");
    let api = cluster.api();
    cluster.app("shop").await;
    cluster.app("blog").await;

    let pause = postgres.pause_before(Call::Create);
    let add = OperationRequest::new(OperationKind::Add, "postgres");
    let id = api.start_operation("shop", &add).await.unwrap().id;
    pause.reached().await;
    let listed = user.flynn("-a shop operation").await.rows();
    assert!(
        listed[1].starts_with(&format!("{id} shop add postgres running provision ")),
        "{listed:?}"
    );
    assert_eq!(user.flynn("-a blog operation list --json").await.out, "[]\n");
    let words = format!("operation cancel {id}");
    let release = async {
        let is_requested = async || api.any_operation(&id).await.unwrap().canceled_by.is_some();
        eventually("the cancellation is recorded", is_requested).await;
        drop(pause);
    };
    let (canceled, ()) = tokio::join!(user.flynn(&words), release);
    assert!(
        canceled.status == 0
            && canceled.err.ends_with("Canceled the operation on shop (add postgres).\n"),
        "{canceled:?}"
    );
    assert_eq!(api.app_resources("shop").await.unwrap(), []);
    assert!(user.flynn("operation").await.rows()[1].contains(" canceled - "));
    let followed = user.flynn(&format!("operation {id}")).await;
    assert!(
        followed.status == 1 && followed.err.ends_with("error: canceled by cluster key\n"),
        "{followed:?}"
    );
    TestUser::check(
        &user.flynn(&words).await,
        1,
        &["2| error: the operation has already finished"],
    );

    // A rotation cannot be canceled once its provider has the request.
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let resource = resource_of(&cluster, "shop").await.parse().unwrap();
    let rotate = OperationRequest::for_resource(OperationKind::Rotate, "postgres", &resource);
    for (refusal, error) in [
        (None, "error: it was too late to cancel the operation, and it is complete\n"),
        (Some("it is busy"), "error: the operation was not canceled, but has failed: it is busy\n"),
    ] {
        let pause = postgres.pause_before(Call::Rotate);
        refusal
            .into_iter()
            .for_each(|text| postgres.fail_next(Call::Rotate, ApiError::conflict(text)));
        let id = api.start_operation("shop", &rotate).await.unwrap().id;
        pause.reached().await;
        let release = async {
            let is_requested = async || api.any_operation(&id).await.unwrap().canceled_by.is_some();
            eventually("the cancellation is recorded", is_requested).await;
            drop(pause);
        };
        let words = format!("operation cancel {id}");
        let (output, ()) = tokio::join!(user.flynn(&words), release);
        assert!(output.status == 1 && output.err.ends_with(error), "{output:?}");
        assert!(postgres.connect(&cluster.env("shop").await["DATABASE_URL"]).is_some());
    }

    let unknown = "0e000000-0000-4000-8000-000000000000";
    let missing = user.flynn(&format!("operation {unknown}")).await;
    TestUser::check(&missing, 1, &["2| error: operation \"0e000000-…\" not found"]);
    let missing = user.flynn("-a shp operation").await;
    assert!(missing.status == 1 && missing.err.contains("app \"shp\" not found"), "{missing:?}");
}

#[tokio::test]
async fn the_options_of_a_server_are_never_ignored() {
    let cluster = TestCluster::start().await;
    let user = TestUser::of(&cluster);
    cluster.app("shop").await;
    for (command, want) in [
        ("-a shop resource add --memory 2 postgres", "expected a size with a unit"),
        ("-a shop resource add --dedicated postgres", "has no servers for teams"),
        ("-a shop resource add --disk 5GB redis", "does not apply to Redis"),
        ("resource resize postgres-1", "nothing to change"),
        ("resource resize --memory 2GB postgres-1", "not found"),
        ("resource servers remove -y postgres-1", "not found"),
    ] {
        let output = user.flynn(command).await;
        assert!(output.status != 0 && output.err.contains(want), "{command}: {output:?}");
    }
    assert_eq!(user.flynn("resource servers --json").await.out.trim(), "[]");
}

#[tokio::test]
async fn a_rotation_lists_copies_and_fails_if_one_stays() {
    let cluster = TestCluster::start().await;
    let (user, postgres) = (TestUser::of(&cluster), cluster.provider("postgres"));
    for app in ["shop", "reports"] {
        cluster.app(app).await;
    }
    assert_eq!(user.flynn("-a shop resource add postgres").await.status, 0);
    let url = cluster.env("shop").await["DATABASE_URL"].clone();
    assert_eq!(user.flynn(&format!("-a reports env set DB={url}")).await.status, 0);

    let listed = user.flynn("-a shop pg credentials rotate --dry-run").await;
    assert!(listed.status == 0 && listed.out.contains("--update reports"), "{listed:?}");
    assert!(postgres.connect(&url).is_some());
    let updated = user.flynn("-a shop pg credentials rotate --update reports").await;
    assert_eq!(updated.status, 0, "{updated:?}");
    let url = cluster.env("reports").await["DB"].clone();
    assert!(postgres.connect(&url).is_some());
    let left = user.flynn("-a shop pg credentials rotate -y").await;
    assert!(left.status == 1 && left.err.contains("still in app reports"), "{left:?}");
    assert_eq!(cluster.env("reports").await["DB"], url);
}
