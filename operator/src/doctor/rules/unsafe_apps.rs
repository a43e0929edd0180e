//! Apps that expose or can lose something in a way that Flynn now refuses or prevents.

use controller_api::UnsafeApp;

use crate::doctor::finding::Finding;
use crate::doctor::report::ClusterReport;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    report.platform.unsafe_apps.iter().map(finding).collect()
}

fn finding(UnsafeApp { app, problem, fix }: &UnsafeApp) -> Finding {
    Finding::warning("app-unsafe", format!("{app}: {problem}"))
        .why("this can expose or lose data, and Flynn does not change a running app by itself")
        .next(fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_name_the_app_the_problem_and_the_fix() {
        let [app, problem, fix] = ["shop", "it loses rows", "add a volume"].map(str::to_owned);
        let mut report = ClusterReport::default();
        report.platform.unsafe_apps = vec![UnsafeApp { app, problem, fix }];
        let found = super::super::diagnose(&report);
        let found = found.iter().find(|finding| finding.code == "app-unsafe").unwrap();
        assert_eq!(found.seen, "shop: it loses rows");
        assert_eq!(found.next[0].command, "add a volume");
    }
}
