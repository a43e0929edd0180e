//! What a project does not expose unless it is told to.

use controller_api::{ComposeAction, ComposeFile, ComposeRequest, ComposeSource, Risk};

use super::world::{World, refusals, source, steps, up};

const INTERNAL: &str = "
services:
  admin: {image: 'shop:1', ports: ['8080:80'], networks: [back]}
networks: {back: {internal: true}}
";

#[tokio::test]
async fn an_internal_service_is_private_and_needs_consent_once() {
    let world = World::start().await;
    let api = world.api();
    let text = refusals(&world.plan(&up(INTERNAL)).await);
    assert!(text.ends_with("pass --accept internet-access"), "{text}");

    // Version 0.6.0 deployed these files as if the network were not internal.
    world.apply(&up(&INTERNAL.replace("true", "false"))).await;
    let stored = serde_json::to_string(&source(INTERNAL)).unwrap().replace('\'', "''");
    world.sql(&format!("UPDATE compose_sources SET source = '{stored}'")).await;
    let listed = api.unsafe_apps().await.unwrap();
    assert_eq!(listed[0].app, "shop-admin");
    assert!(listed[0].problem.ends_with("its ports are public"), "{listed:?}");

    let mut request = up(INTERNAL);
    let plan = api.plan_compose_for_review("shop", &mut request).await.unwrap();
    assert_eq!(plan.internal_apps(), ["shop-admin"]);
    world.apply(&request).await;
    assert_eq!(api.app_routes("shop-admin").await.unwrap(), []);
    assert_eq!(api.consents("shop-admin").await.unwrap()[0].risk, Risk::InternetAccess);
    assert_eq!(refusals(&world.plan(&up(INTERNAL)).await), "");
    assert_eq!(api.unsafe_apps().await.unwrap(), []);
}

#[tokio::test]
async fn a_rollback_to_a_revision_of_0_6_keeps_an_internal_service_private() {
    let world = World::start().await;
    let api = world.api();
    let yaml = INTERNAL.replace(
        "services:",
        "services:\n  web: {image: 'shop:1', ports: ['80:80'], networks: [back], x-flynn: {domains: [shop.test]}}",
    );
    // Version 0.6.0 deployed these files as if the network were not internal.
    world.apply(&up(&yaml.replace("true", "false"))).await;
    let stored = serde_json::to_string(&source(&yaml)).unwrap().replace('\'', "''");
    world.sql(&format!("UPDATE compose_sources SET source = '{stored}'")).await;
    let mut request = up(&yaml.replace("shop:1", "shop:2"));
    api.plan_compose_for_review("shop", &mut request).await.unwrap();
    assert_eq!(world.apply(&request).await.revision, Some(2));

    let rollback = world.apply(&ComposeRequest::new(ComposeAction::Rollback)).await;

    assert_eq!(rollback.revision, Some(3));
    assert_eq!(api.app_routes("shop-admin").await.unwrap(), []);
    let requested = api.app_routes("shop-web").await.unwrap();
    assert_eq!(Vec::from_iter(requested.iter().map(|route| &route.domain)), ["shop.test"]);
}

#[tokio::test]
async fn a_templates_route_has_its_password_until_the_user_removes_it() {
    let world = World::start().await;
    let api = world.api();
    let mut files = source("services: {web: {image: 'shop:1'}}");
    let template = "variables.route_password = '${password:24}'\n\
                    config.domains = [{ serviceName = 'web', port = 80 }]";
    files.files.insert("template.toml".to_owned(), ComposeFile::new(template));
    let at = |domain: &str| {
        let variables = [("domain".to_owned(), domain.to_owned())].into();
        ComposeRequest::up(ComposeSource { template: true, variables, ..files.clone() })
    };

    let steps = steps(&world.apply(&at("shop-web.example.test")).await).join("\n");
    world.apply(&at("blog.test")).await;
    let route = api.app_routes("shop-web").await.unwrap().remove(0);
    let password = &api.template_variables("shop").await.unwrap()["route_password"];
    assert!(route.settings.as_ref().unwrap().users[0].is(b"admin", password.as_bytes()));
    let command = "flynn -a shop-web route update shop-web.example.test --remove-user admin";
    assert!(steps.contains(command) && !steps.contains(password.as_str()), "{steps}");

    let mut open = serde_json::to_value(&route).unwrap();
    open["settings"]["users"] = serde_json::json!([]);
    api.update_route_from("shop-web", route.kind, &route.id.unwrap(), &open).await.unwrap();
    world.apply(&at("news.test")).await;
    let route = api.app_routes("shop-web").await.unwrap().remove(0);
    assert!(!route.settings.unwrap_or_default().restricts_access());
}
