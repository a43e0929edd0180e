//! Whether the dashboard can be added: clusters of earlier versions may use its name or its domain for an app.

use controller_api::{App, DASHBOARD_APP};
use host_api::DASHBOARD_SERVICE;
use router_api::Route;

use super::super::{ActionError, Context, call};
use super::client;

/// Why the dashboard cannot be added.
pub(super) async fn find_conflict(context: &Context<'_>) -> Result<Option<String>, ActionError> {
    let (client, failed) = (client(context).await?, || call("listing apps and routes"));
    let apps = client.apps().await.map_err(failed())?;
    let routes = client.routes().await.map_err(failed())?;
    Ok(conflict(&context.resolve(&crate::dashboard::domain())?, &apps, &routes))
}

fn conflict(domain: &str, apps: &[App], routes: &[Route]) -> Option<String> {
    match apps.iter().find(|app| app.names().any(|name| name == DASHBOARD_APP)) {
        Some(app) if app.is_confined() => return None,
        Some(App { name, .. }) => {
            return Some(format!(
                "the dashboard was not added, because the app {name} has or had its name. To get it, move that app \
                 to another name with `flynn export` and `flynn import --name`, delete it, and run `flynn-host update`"
            ));
        }
        None => {}
    }
    let is_foreign = |route: &&Route| {
        route.domain.eq_ignore_ascii_case(domain) || route.service == DASHBOARD_SERVICE
    };
    let route = routes.iter().find(is_foreign)?;
    let is_owner =
        |app: &&App| app.id.as_ref().is_some_and(|id| route.parent_ref.ends_with(id.as_str()));
    let owner = apps.iter().find(is_owner).map_or("APP", |app| &app.name);
    Some(format!(
        "the dashboard was not added, because an app has a route for {domain} or for the service \
         {DASHBOARD_SERVICE}. To get it, remove that route (see `flynn -a {owner} route`), and run `flynn-host update`"
    ))
}

#[cfg(test)]
mod tests {
    use controller_api::{META_SYSTEM_APP, META_SYSTEM_CONFINED};

    use super::*;

    #[test]
    fn the_dashboard_takes_no_name_or_domain_from_an_app() {
        const DOMAIN: &str = "dashboard.c.test";
        let app = |keys: &[&str]| App {
            meta: keys.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect(),
            ..App::named(DASHBOARD_APP)
        };
        let own = app(&[META_SYSTEM_APP, META_SYSTEM_CONFINED]);
        assert_eq!(conflict(DOMAIN, &[own], &[Route::http(DOMAIN, DASHBOARD_SERVICE)]), None);
        let wildcard = Route::http("*.c.test", "shop-web");
        assert_eq!(conflict(DOMAIN, &[App::named("shop")], &[wildcard]), None);
        let renamed = App { former_names: vec![DASHBOARD_APP.to_owned()], ..App::named("shop") };
        for other in [app(&[]), app(&[META_SYSTEM_APP]), app(&[META_SYSTEM_CONFINED]), renamed] {
            assert!(conflict(DOMAIN, &[other], &[]).unwrap().contains("has or had its name"));
        }
        let id = kit_ids::AppId::random();
        let parent_ref = format!("controller/apps/{id}");
        let route = Route { parent_ref, ..Route::http("Dashboard.c.test", "shop-web") };
        let reason = conflict(DOMAIN, &[App { id: Some(id), ..App::named("shop") }], &[route]);
        assert!(reason.unwrap().contains("flynn -a shop route"));
    }
}
