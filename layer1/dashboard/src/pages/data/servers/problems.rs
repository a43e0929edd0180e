//! What is wrong with a server, and what to do about it.

use askama::Template;
use askama::filters::HtmlSafe;
use controller_api::GrowthLimit;

use super::{Server, bytes};
use crate::ui::{self, Badge, Tone};

#[derive(Template)]
#[template(path = "data/servers/problem.html")]
pub(in crate::pages::data) struct Problem {
    pub(super) tone: Tone,
    /// The server's state, if this is its most urgent problem.
    state: &'static str,
    title: &'static str,
    cause: String,
    /// Each is a text, and the page that helps with it.
    steps: Vec<(&'static str, String)>,
}

impl HtmlSafe for Problem {}

impl Server {
    /// The most urgent one is first.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let all = [self.space_problem(), self.replica_problem()];
        let mut problems = Vec::from_iter(all.into_iter().flatten());
        problems.sort_by_key(|problem| problem.tone);
        problems
    }

    pub(super) fn state(&self) -> Badge {
        let responds = self.databases.iter().any(|it| it.info.is_some());
        match self.problems().first() {
            Some(problem) => problem.tone.badge(problem.state),
            None if self.is_restarting() => Tone::Busy.badge("Restarting"),
            None if self.databases.iter().any(|it| it.problem().is_some()) => {
                Tone::Warning.badge("Needs attention")
            }
            None if self.is_absent() => Tone::Neutral.badge("Not started"),
            None if self.cluster.is_some() || responds => Tone::Success.badge("Available"),
            None if self.database_count() == 0 => Tone::Neutral.badge("Unused"),
            None => Tone::Neutral.badge("Unknown"),
        }
    }

    fn is_restarting(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.is_restarting)
    }

    pub(in crate::pages::data) fn space_problem(&self) -> Option<Problem> {
        let own = self.own.as_ref()?;
        let space = own.space.filter(|space| space.usable == 0 || space.is_nearly_full)?;
        let limit = space.limited_by.describe();
        let remedy = match space.limited_by {
            GrowthLimit::Setting => (
                "Turn on automatic growth, or resize the server",
                format!("{}#capacity", self.path()),
            ),
            GrowthLimit::Quota => (
                "Have a cluster admin raise the team's database disk quota",
                "/manual/operating/limits#quotas".to_owned(),
            ),
            GrowthLimit::Host | GrowthLimit::Maximum => {
                ("Move a database to a new server", "/manual/guide/move-database".to_owned())
            }
        };
        let steps = vec![
            remedy,
            ("Purge kept copies that you no longer need", format!("{}#copies", self.path())),
            ("Delete data", "/manual/reference/databases#disk-space".to_owned()),
        ];
        Some(if space.usable == 0 {
            let cause = match space.is_growing || space.max_disk > own.disk {
                true => "Its databases are read-only until its disk has grown.".to_owned(),
                false => format!("Its databases are read-only. It is limited by {limit}."),
            };
            Problem { tone: Tone::Danger, state: "Full", title: "The server is full", cause, steps }
        } else {
            let cause = format!(
                "After another {}, its databases become read-only. It can hold at most {}, limited by {limit}.",
                bytes(space.usable),
                bytes(space.max_used)
            );
            let title = "The server is nearly full";
            Problem { tone: Tone::Warning, state: "Nearly full", title, cause, steps }
        })
    }

    fn replica_problem(&self) -> Option<Problem> {
        // A restart stops each replica on purpose.
        let is_needed = !self.is_restarting() && !self.is_absent();
        let replicas = &self.cluster.as_ref().filter(|_| is_needed)?.servers;
        let (tone, state, title, cause) = if replicas.is_empty() {
            let cause = "No replica has started, so apps cannot connect to its databases.";
            (Tone::Danger, "Not running", "The server is not running", cause)
        } else if !replicas.iter().any(|replica| replica.read_write) {
            let cause = match replicas.len() {
                1 => "It has no replica that could take over.",
                _ => "A replica takes over by itself if it has all acknowledged writes.",
            };
            (Tone::Danger, "No writes", "The server accepts no writes", cause)
        } else if replicas.iter().any(|replica| replica.problem.is_some()) {
            let cause = "The server accepts writes, but another failure may stop them.";
            (Tone::Warning, "Degraded", "A replica has a problem", cause)
        } else {
            return None;
        };
        let steps = vec![
            ("Have a cluster admin look for the cause", "/manual/operating/trouble".to_owned()),
            ("Read how failovers work", "/manual/concepts/database-failover".to_owned()),
        ];
        Some(Problem { tone, state, title, cause: cause.to_owned(), steps })
    }
}
