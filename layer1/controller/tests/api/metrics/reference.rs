//! Generates the list of metrics in docs/operating/monitoring.md from the definitions that a scrape contains.

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating/monitoring.md");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p controller --test api metrics";
const HEADER: &str = "| metric | type | labels | role | meaning |\n|---|---|---|---|---|\n";

/// The name and type of each metric.
pub(super) fn types(scrape: &str) -> impl Iterator<Item = (&str, &str)> {
    scrape.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
}

fn render(of_admin: &str, of_viewer: &str) -> String {
    let mut table = HEADER.to_owned();
    for (name, kind) in types(of_admin) {
        let after =
            |prefix: &str| of_admin.lines().rev().find_map(|line| line.strip_prefix(prefix));
        let series = if kind == "histogram" { format!("{name}_count") } else { name.to_owned() };
        let labels = after(&format!("{series}{{")).or(after(&format!("{series} ")));
        let labels = labels.unwrap_or_else(|| panic!("the fake cluster has no sample of {name}"));
        let labels = labels.split("\",").filter_map(|pair| pair.split_once('='));
        let labels = labels.map(|(label, _)| format!("`{label}`")).collect::<Vec<_>>().join(", ");
        let role = if types(of_viewer).any(|it| it.0 == name) { "viewer" } else { "cluster-admin" };
        let help = after(&format!("# HELP {name} ")).unwrap();
        table += &format!("| `{name}` | {kind} | {labels} | {role} | {help} |\n");
    }
    table
}

/// Takes the scrapes of a cluster admin and of a viewer.
pub(super) fn check(of_admin: &str, of_viewer: &str) {
    let stored = std::fs::read_to_string(PAGE).unwrap();
    let (before, table) = stored.split_once(HEADER).unwrap();
    let after = table.split_inclusive('\n').skip_while(|line| line.starts_with('|'));
    let page = format!("{before}{}{}", render(of_admin, of_viewer), after.collect::<String>());
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(PAGE, &page).unwrap();
    }
    let stored = std::fs::read_to_string(PAGE).unwrap();
    assert!(stored == page, "docs/operating/monitoring.md is stale: run `{UPDATE}`");
}
