//! Tests of `navigation`.

use controller_api::Role::{Admin, Deployer, Viewer};
use dashboard::internals::navigation::{APP, GLOBAL, HELP, Link, Navigation, app, pages};

#[test]
fn every_help_link_has_a_page_in_the_manual() {
    let of_tabs = pages(GLOBAL).chain(pages(APP)).map(|tab| tab.3);
    for page in of_tabs.chain(HELP.iter().map(|row| row.1)) {
        let file = format!("{}/../../docs/{page}.md", env!("CARGO_MANIFEST_DIR"));
        assert!(std::path::Path::new(&file).is_file(), "docs/{page}.md does not exist");
    }
}

#[test]
fn a_page_selects_its_section_and_the_tabs_that_the_role_allows() {
    for (path, role, want) in [
        ("", Admin, "/apps/a [] guide/jobs "),
        (
            "/builds/1",
            Viewer,
            "/apps/a/deployments [*History, Previews, Repository] guide/builds /deployments",
        ),
        ("/drains", Admin, "/apps/a/logs [Output, *Log drains] guide/drains "),
        ("/scaling", Viewer, "/apps/a/scaling [] guide/scaling /scaling"),
        ("/logs", Viewer, "/apps/a/logs [] guide/logs /logs"),
        ("/schedules/runs/1", Viewer, "/apps/a/schedules [] guide/cron /schedules"),
        ("/schedules", Deployer, "/apps/a/terminal [Terminal, *Schedules] guide/cron /schedules"),
    ] {
        let Navigation { groups, tabs, help, switch_to, .. } =
            app("/apps/a", &format!("/apps/id{path}"), role);
        let links = groups.iter().flat_map(|group| &group.links);
        let current: String = links.filter(|it| it.is_current).map(|it| &*it.path).collect();
        let label = |tab: &Link| format!("{}{}", if tab.is_current { "*" } else { "" }, tab.label);
        let tabs = tabs.iter().map(label).collect::<Vec<_>>().join(", ");
        let help = help.trim_start_matches("/manual/");
        assert_eq!(format!("{current} [{tabs}] {help} {switch_to}"), want);
    }
}
