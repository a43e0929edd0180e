//! The rules for the isolation of teams.

use super::{ClusterReport, JobReport, check, job};

/// The app `shop` belongs to `retail`, and has two jobs in `team` on host2.
fn shop_runs_in(report: &mut ClusterReport, team: &str) {
    report.platform.teams.insert("shop".to_owned(), "retail".to_owned());
    let job = JobReport { team: Some(team.to_owned()), ..job("host2", "shop", "web") };
    report.hosts[1].response.as_mut().unwrap().jobs.extend([job.clone(), job]);
}

#[test]
fn jobs_in_the_wrong_team() {
    check(3, |report| shop_runs_in(report, "retail"), "");
    let moved = |report: &mut ClusterReport| shop_runs_in(report, "default");
    check(3, moved, "warning job-wrong-team flynn -a shop restart");
}

#[test]
fn jobs_in_the_wrong_group() {
    let warning = "warning job-wrong-group flynn -a shop restart";
    for (of_app, of_job, expected) in
        [("a", Some("a"), ""), ("a", None, ""), ("a", Some(""), warning), ("", Some("a"), warning)]
    {
        let change = |report: &mut ClusterReport| {
            shop_runs_in(report, "retail");
            report.platform.groups.insert("shop".to_owned(), of_app.to_owned());
            let jobs = report.hosts[1].response.as_mut().unwrap().jobs.iter_mut();
            jobs.for_each(|job| job.group = of_job.map(str::to_owned));
        };
        check(3, change, expected);
    }
}

#[test]
fn databases_that_a_former_team_can_reach() {
    let moved = "warning database-wrong-team flynn -a shop team move retail";
    let rotated = "warning password-former-team flynn -a shop team move retail";
    for (provider, is_on_former_server, expected) in
        [("postgres", true, moved), ("redis", true, moved), ("redis", false, rotated)]
    {
        let change = |report: &mut ClusterReport| {
            report.platform.exposed_databases.push(controller_api::ExposedDatabase {
                app: "shop".to_owned(),
                team: "retail".to_owned(),
                provider: provider.to_owned(),
                resource: kit_ids::ResourceId::random(),
                server_team: is_on_former_server.then(|| "old".to_owned()),
                password_teams: Vec::from_iter((!is_on_former_server).then(|| "old".to_owned())),
            });
        };
        check(3, change, expected);
    }
}
