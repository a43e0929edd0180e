//! What a project does not expose unless it is told to.

use controller_api::{ComposeFile, ComposeRequest, ComposeSource, HttpSettings, Route};

use super::world::{World, source, steps};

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

    let open = Route { settings: Some(HttpSettings::default()), ..route };
    api.update_route("shop-web", &open).await.unwrap();
    world.apply(&at("news.test")).await;
    let route = api.app_routes("shop-web").await.unwrap().remove(0);
    assert!(!route.settings.unwrap_or_default().restricts_access());
}
