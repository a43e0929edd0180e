//! A team's admin restores what belonged to that team at the time of the backup, and nothing else.

use controller_api::{OperationKind, OperationRequest, RestoreKind, RestoreRequest};
use fixture::{Call, On, User};

use super::world::{World, assert_has, copy, follow, replace};

async fn assert_refused(user: &User, request: &RestoreRequest, part: &str) {
    assert_has(&user.api().start_restore(request).await.unwrap_err().to_string(), part);
}

async fn listed(user: &User) -> usize {
    user.api().stored_backups(RestoreKind::App, "shop").await.unwrap().len()
}

#[tokio::test]
async fn the_team_at_the_time_of_the_backup_decides() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    world.back_up().await;
    let other = world.user("bob", "admin", On::Team("bank")).await;
    let deployer = world.user("dan", "deployer", On::Team("sales")).await;
    let of_app = world.user("eve", "admin", On::App("shop")).await;
    for user in [&other, &deployer, &of_app] {
        assert_eq!(listed(user).await, 0);
        assert_refused(user, &copy("shop"), "not found").await;
    }
    assert_refused(&world.admin, &copy("controller"), "not found").await;
    let into_bank = RestoreRequest { team: Some("bank".to_owned()), ..copy("shop") };
    assert_refused(&world.admin, &into_bank, "not a team of which you are an admin").await;

    world.sql("UPDATE apps SET team = 'bank' WHERE name = 'shop'").await;
    assert_eq!((listed(&world.admin).await, listed(&other).await), (1, 0));
    assert_refused(&other, &replace("shop", &[]), "no backup").await;
    assert_refused(&world.admin, &replace("shop", &[]), "omit --replace").await;
    let done = world.run(&copy("shop")).await;
    assert_eq!((done.error, done.team.as_str()), (None, "sales"));
    assert!(other.api().find_restore(&done.id).await.unwrap_err().is_not_found());
    assert!(other.api().restores().await.unwrap().is_empty());
    assert!(!other.get("/audit").await.body.contains("POST /restores"));

    // Both teams see a restore from one into the other.
    let third = world.user("cat", "admin", On::Team("third")).await;
    let request = RestoreRequest {
        name: Some("given".to_owned()),
        team: Some("third".to_owned()),
        ..copy("shop")
    };
    follow(&world.api(), world.api().start_restore(&request).await.unwrap()).await;
    for admin in [&world.admin, &third] {
        assert_has(&admin.get("/audit").await.body, r#""target":"given""#);
    }

    // The history has no moves from before the update that added it.
    world.sql("UPDATE ownerships SET team = 'bank' WHERE name = 'shop' AND team = 'sales'").await;
    let request = RestoreRequest { name: Some("taken".to_owned()), ..copy("shop") };
    let started = other.api().start_restore(&request).await.unwrap();
    assert_has(&follow(&other.api(), started).await.error.unwrap(), "another team");
}

#[tokio::test]
async fn a_later_team_with_the_same_name_gets_nothing() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    world.back_up().await;
    world.api().delete_app("shop").await.unwrap();
    world.sql("DELETE FROM teams WHERE name = 'sales'").await;
    let later = world.user("bob", "admin", On::Team("sales")).await;
    assert_refused(&later, &copy("shop"), "not found").await;
    assert!(later.api().deleted_in_backups().await.unwrap().is_empty());
    assert_eq!(world.api().deleted_in_backups().await.unwrap()[0].team, None);
}

#[tokio::test]
async fn rights_are_checked_until_the_switch_and_for_every_user_of_a_database() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.app_with("report", serde_json::json!({}), serde_json::json!({})).await;
    let (api, resource) = (world.api(), world.api().app_resources("shop").await.unwrap().remove(0));
    let attach =
        OperationRequest::for_resource(OperationKind::Attach, "postgres", &resource.id.unwrap());
    api.follow_operation(api.start_operation("report", &attach).await.unwrap(), |_| {})
        .await
        .unwrap();
    world.back_up().await;
    world.write("shop", "postgres", "new").await;
    let request = replace("shop", &["postgres"]);
    assert_has(&world.run(&request).await.error.unwrap(), "outside your control");

    world.grant(&world.admin.email, "admin", On::App("report")).await;
    let pause = world.provider("postgres").pause_after(Call::Restore);
    let started = world.admin.api().start_restore(&request).await.unwrap();
    pause.reached().await;
    world.sql("UPDATE grants SET role = 'deployer' WHERE team = 'sales'").await;
    drop(pause);
    assert_has(&follow(&api, started).await.error.unwrap(), "no longer has the role admin");
    assert_eq!(world.state("report").await, "postgres=new jobs=0");
    assert_eq!(world.provider("postgres").databases().len(), 1);

    world.sql("UPDATE grants SET role = 'admin'").await;
    world.restore(&request).await;
    assert_eq!(world.state("report").await, "postgres=old jobs=0");
}
