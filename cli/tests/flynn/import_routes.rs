//! An imported app or project is never more public than the exported one.

use controller_api::{Client, RouteSummary};
use fixture::On;
use serde_json::json;

use crate::compose::Setup;
use crate::demo::Demo;
use crate::invocation::TestUser;

/// The app's routes with their restrictions, sorted.
async fn routes(api: &Client, app: &str) -> Vec<String> {
    let routes = api.app_routes(app).await.unwrap();
    let mut lines = Vec::from_iter(routes.iter().map(|route| {
        let settings = route.settings.clone().unwrap_or_default();
        let mut words = vec![RouteSummary::from(route).to_string()];
        words.extend(settings.users.into_iter().map(|user| user.name));
        words.extend(settings.allow.iter().map(ToString::to_string));
        words.extend(route.rate_limit.clone());
        words.extend(route.redirect_to.iter().map(|target| format!("-> {target}")));
        words.join(" ")
    }));
    lines.sort();
    lines
}

async fn start() -> Demo {
    let processes = json!({"web": {"service": "demo-web"}});
    Demo::with(json!({"artifacts": [], "processes": processes}), json!({})).await
}

#[tokio::test]
async fn the_default_domain_keeps_its_restrictions() {
    let demo = start().await;
    let steps: [(&[&str], &[&str]); 6] = [
        (&["update OWN --add-user ann"], &["COPY ann"]),
        (
            &[
                "update OWN --remove-user ann --rate-limit 5/s",
                "add OWN/admin/ --allow 192.0.2.0/24",
            ],
            &["COPY 5/s", "COPY/admin 192.0.2.0/24"],
        ),
        (&["remove OWN/admin/", "add a.test", "update OWN --redirect-to a.test"], &["COPY 5/s"]),
        (&["update a.test --add-user ann"], &["COPY 5/s -> a.test"]),
        (&["remove OWN"], &[]),
        // This custom domain only looks like a default one.
        (&["add demo.intranet.test"], &[]),
    ];
    demo.sql("UPDATE apps SET created_at = created_at - interval '1 day'").await;
    for (index, (commands, want)) in steps.into_iter().enumerate() {
        for command in commands {
            demo.succeeds(&format!("-a demo route {command}").replace("OWN", "demo.example.test"))
                .await;
        }
        demo.succeeds("-a demo export --no-volumes -f e.tar").await;
        demo.succeeds(&format!("import -f e.tar -n copy{index}")).await;
        let domain = format!("copy{index}.example.test");
        let want = Vec::from_iter(want.iter().map(|line| line.replace("COPY", &domain)));
        assert_eq!(routes(&demo.api(), &format!("copy{index}")).await, want, "{commands:?}");
    }
}

#[tokio::test]
async fn the_default_domain_of_another_cluster_is_recognized() {
    let demo = start().await;
    demo.succeeds("-a demo route update demo.example.test --add-user ann").await;
    demo.succeeds("-a demo route add demo.open.test").await;
    demo.sql("UPDATE routes SET domain = 'demo.other.test' WHERE domain = 'demo.example.test'")
        .await;
    demo.succeeds("-a demo export --no-volumes -f e.tar").await;
    demo.succeeds("import -f e.tar -n copy").await;
    assert_eq!(routes(&demo.api(), "copy").await, ["copy.example.test ann"]);
}

#[tokio::test]
async fn a_domain_is_left_out_if_the_archive_lacks_the_passwords_of_a_path() {
    let mut demo = start().await;
    for words in [
        "add demo.example.test/admin/ --add-user ann",
        "add a.test",
        "add b.test",
        "remove b.test/admin/",
    ] {
        demo.succeeds(&format!("-a demo route {words}")).await;
    }
    demo.log_in("admin", On::Team("default")).await;
    demo.succeeds("-a demo export --no-volumes -f e.tar").await;
    demo.sql("DELETE FROM routes").await;
    let output = demo.succeeds("import -r -f e.tar -n copy").await;
    assert_eq!(routes(&demo.api(), "copy").await, ["b.test"]);
    let warning = "route copy.example.test was not added: the archive lacks the passwords";
    assert!(output.err.contains(warning), "{output:?}");
}

#[tokio::test]
async fn a_project_keeps_its_restrictions() {
    let setup = Setup::start().await;
    let service = "{image: 'shop:1', ports: ['80']}";
    setup.write(
        "compose.yaml",
        &format!("name: shop\nservices:\n  web: {service}\n  admin: {service}\n"),
    );
    setup.succeeds("compose up -y --domain web=shop.test --domain admin=admin.test").await;
    setup.succeeds("-a shop-web route update shop.test --add-user ann").await;
    setup.succeeds("-a shop-admin route remove admin.test").await;
    // The fake images have no layers to download.
    setup.cluster.sql("UPDATE artifacts SET meta = meta - 'blobstore'").await;
    setup.succeeds("compose export -q --no-volumes -o e.tar").await;
    setup.succeeds("import -q -f e.tar -n copy").await;
    let api = setup.cluster.api();
    assert_eq!(routes(&api, "copy-web").await, ["copy-web.example.test ann"]);
    assert_eq!(routes(&api, "copy-admin").await, [""; 0]);

    let user = setup.cluster.user("dev", "admin", On::Team("default")).await;
    let user = TestUser::with_key(&setup.cluster, &user.token);
    assert_eq!(user.flynn("compose -p shop export -q --no-volumes -o e.tar").await.status, 0);
    std::fs::copy(user.home.path().join("e.tar"), setup.user.home.path().join("e.tar")).unwrap();
    setup.cluster.sql("DELETE FROM routes").await;
    let output = setup.succeeds("import -q -r -f e.tar -n locked").await;
    assert!(output.err.contains("nobody can log in to its copy"), "{output:?}");
    assert_eq!(routes(&api, "locked-web").await, ["shop.test ann"]);
}

#[tokio::test]
async fn a_project_does_not_get_the_routes_that_were_removed_from_it() {
    let setup = Setup::start().await;
    let service = "{image: 'shop:1', ports: ['80', '3022:22', '3023:23']}";
    setup.write("compose.yaml", &format!("name: shop\nservices: {{web: {service}}}"));
    setup.succeeds("compose up -y").await;
    setup
        .succeeds("-a shop-web route add admin.test --service shop-web-web-80 --add-user ann")
        .await;
    let removed = "domain = 'shop-web.example.test' OR service = 'shop-web-web-22'";
    setup.cluster.sql(&format!("DELETE FROM routes WHERE {removed}")).await;
    setup.cluster.sql("UPDATE artifacts SET meta = meta - 'blobstore'").await;
    setup.succeeds("compose export -q --no-volumes -o e.tar").await;
    setup.cluster.sql("DELETE FROM routes").await;
    setup.succeeds("import -q -r -f e.tar -n copy").await;
    assert_eq!(routes(&setup.cluster.api(), "copy-web").await, ["admin.test ann", "tcp:3023"]);
}
