//! Jobs and databases for which the isolation of teams does not hold, and jobs outside their app's group.

use std::collections::BTreeMap;

use controller_api::ExposedDatabase;

use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, HostResponse, JobReport, JobState};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut all = wrong_team(report);
    all.extend(wrong_group(report));
    all.extend(report.platform.exposed_databases.iter().flat_map(exposed_database));
    all
}

fn active(response: &HostResponse) -> impl Iterator<Item = (&JobReport, &str)> {
    let jobs = response.jobs.iter().filter(|job| job.state == JobState::Active);
    jobs.filter_map(|job| Some((job, job.team.as_deref()?)))
}

/// Jobs that started before their app was moved.
fn wrong_team(report: &ClusterReport) -> Vec<Finding> {
    let jobs = report.responding().flat_map(|(_, response)| active(response));
    let wrong = jobs.filter_map(|(job, team)| {
        let own = report.platform.teams.get(&job.app).filter(|own| *own != team)?;
        Some((&job.app, (&job.id, team, own)))
    });
    let finding = |(app, (job, team, own))| {
        let seen = format!("app {app} belongs to team {own}, but has jobs in team {team}");
        Finding::warning("job-wrong-team", seen)
            .why("they can connect to the jobs of the wrong team, and not to those of their own")
            .next(format!("flynn -a {app} restart"))
            .or_if("for a one-off job", format!("flynn -a {app} kill {job}"))
    };
    wrong.collect::<BTreeMap<_, _>>().into_iter().map(finding).collect()
}

/// Jobs that started before their app joined or left a group.
fn wrong_group(report: &ClusterReport) -> Vec<Finding> {
    let jobs = report.responding().flat_map(|(_, response)| active(response));
    let wrong = jobs.filter_map(|(job, _)| {
        (job.group.as_ref()? != report.platform.groups.get(&job.app)?)
            .then_some((&job.app, &job.id))
    });
    let finding = |(app, job)| {
        Finding::warning(
            "job-wrong-group",
            format!("app {app} has jobs from before its group changed"),
        )
        .why("a job keeps the group and the short names that it started with")
        .next(format!("flynn -a {app} restart"))
        .or_if("for a one-off job", format!("flynn -a {app} kill {job}"))
    };
    wrong.collect::<BTreeMap<_, _>>().into_iter().map(finding).collect()
}

/// What a former team keeps of a database after its app has moved.
fn exposed_database(database: &ExposedDatabase) -> Vec<Finding> {
    let ExposedDatabase { app, team, .. } = database;
    let subject = format!("the {} of app {app}", database.label());
    let command = format!("flynn -a {app} team move {team}");
    let mut found = Vec::new();
    if let Some(other) = &database.server_team {
        let finding = Finding::warning(
            "database-wrong-team",
            format!("{subject} is on a server of team {other}"),
        )
        .why("that team can read the server's log, which may quote statements and data");
        found.push(finding.next(command.clone()));
    }
    if !database.password_teams.is_empty() {
        let teams = database.password_teams.join(", ");
        let seen = format!("{subject} has the password that it had in team {teams}");
        let finding = Finding::warning("password-former-team", seen)
            .why("members and apps of that team may still be able to read and change the data");
        found.push(finding.next(command));
    }
    found
}
