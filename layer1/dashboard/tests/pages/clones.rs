//! The form that clones an app or project.

use fixture::{FakeBuilder, On};

use crate::browser::Site;
use crate::projects::finished;

#[tokio::test]
async fn a_team_admin_clones_an_app_and_a_project() {
    const SETTINGS: &str = "/apps/shop/settings";
    let site = Site::start().await;
    let _builder = FakeBuilder::start(&site.cluster).await;
    let api = site.cluster.api();
    site.cluster.app("shop").await;
    let schedule = r#"{"schedule": "@yearly", "command": "report"}"#;
    site.cluster.post("/apps/shop/schedules", schedule).await.ok();
    let owner = site.login("bob", "admin", On::App("shop")).await;
    assert!(!owner.get(SETTINGS).await.body.contains("Clone this app"));
    let admin = site.login("ada", "admin", On::Team("default")).await;
    admin.post("/new/templates/linkding", &[("name", "links")]).await;
    finished(&site, &admin, "/projects/links").await;

    for (page, kind, source) in [(SETTINGS, "app", "shop"), ("/projects/links", "project", "links")]
    {
        let form = admin.get(page).await;
        assert_eq!([form.field("kind"), form.field("source")], [kind, source]);
        let submit = async |name: &str| {
            let fields = [
                ("_page", page),
                ("kind", kind),
                ("source", source),
                ("name", name),
                ("schedules", "on"),
            ];
            admin.post("/clones", &fields).await
        };
        let taken = submit(source).await;
        assert!(taken.location.is_empty() && taken.body.contains("aria-invalid"), "{taken:?}");
        let started = submit(&format!("{source}-staging")).await;
        let id = started.location.strip_prefix("/operations/").unwrap().parse().unwrap();
        let clone = api.find_restore(&id).await.unwrap();
        assert_eq!(api.follow_restore(clone, |_| {}).await.unwrap().error, None);
        let link = format!("/{kind}s/{source}-staging");
        assert!(admin.get(&started.location).await.attributes("href").contains(&link));
    }
    assert!(!api.schedules("shop-staging").await.unwrap()[0].settings.paused);
}
