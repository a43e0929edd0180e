//! The time of `git push`, split into steps by the lines that it prints, and of `flynn env set`. Each app is pushed
//! once, and then again with a changed file.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use cluster_tests::{Platform, on_default_platform};

use crate::figures::Series;
use crate::working_copy::{WorkingCopy, configure_git};

/// Examples, each with the file that has the text of its page.
const NODE: (&str, &str) = ("hello", "server.js");
const GO: (&str, &str) = ("go", "main.go");
const RUST: (&str, &str) = ("rust", "src/main.rs");
const JAVA: (&str, &str) = ("java", "src/main/java/hello/Main.java");
const STATIC: (&str, &str) = ("static", "index.html");
/// Pause between two requests for the page.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The line of the push that ends each step.
const STEPS: [(&str, &str); 8] = [
    ("receive", "-----> Building"),
    ("build job start", " app detected"),
    ("runtime", "-----> Installing dependencies"),
    ("buildpack", "-----> Discovering process types"),
    ("slug packing and upload", "-----> Compiled size"),
    ("end of the build", "-----> Creating release"),
    ("release and deployment", "=====> Application deployed"),
    ("ref stored, git ends", ""),
];

pub(crate) fn measure(rounds: usize) {
    on_default_platform("bench", async |platform| {
        configure_git(&platform)?;
        let node = example(&platform, "node", NODE)?;
        node.report_pushes(&platform, "Node.js, first of the platform", 0..=0)?;
        let second = example(&platform, "second", NODE)?;
        second.report_pushes(&platform, "Node.js, first of a second app", 0..=0)?;
        second.report_pushes(&platform, "Node.js without an HTTP check", 1..=rounds)?;
        platform.flynn(&["-a", node.app, "check", "set", "web", "--path", "/"])?;
        node.report_pushes(&platform, "Node.js with an HTTP check", 1..=rounds)?;
        let mut changes = Series::default();
        for round in 0..rounds {
            let begin = Instant::now();
            platform.flynn(&["-a", node.app, "env", "set", &format!("ROUND={round}")])?;
            changes.add(begin.elapsed().as_secs_f64());
        }
        println!("env set, with an HTTP check: {}", changes.summary("s"));
        let third = example(&platform, "third", NODE)?;
        let checks = r#"{"healthchecks": {"web": [{"type": "startup", "path": "/"}]}}"#;
        std::fs::write(third.dir.join("app.json"), checks)?;
        third.report_pushes(&platform, "Node.js, first of a new app with an HTTP check", 0..=0)?;
        let compiled = [("golang", GO, "Go"), ("rustlang", RUST, "Rust"), ("jvm", JAVA, "Java")];
        for (app, source, language) in compiled {
            let work = example(&platform, app, source)?;
            std::fs::write(work.dir.join("app.json"), checks)?;
            work.report_pushes(&platform, &format!("{language}, first of the platform"), 0..=0)?;
            work.report_pushes(&platform, &format!("{language} with an HTTP check"), 1..=rounds)?;
        }
        let site = example(&platform, "site", STATIC)?;
        site.report_pushes(&platform, "static site, first", 0..=0)?;
        site.report_pushes(&platform, "static site", 1..=rounds)
    });
}

/// Creates an app with a working copy of an example.
fn example(
    platform: &Platform,
    app: &'static str,
    (name, page): (&str, &str),
) -> anyhow::Result<WorkingCopy> {
    WorkingCopy::new(platform, app, &format!("examples/{name}"), page)
}

impl WorkingCopy {
    /// Pushes once per round, and prints the time of each step.
    fn report_pushes(
        &self,
        platform: &Platform,
        title: &str,
        rounds: RangeInclusive<usize>,
    ) -> anyhow::Result<()> {
        let mut steps: Vec<(&str, Series)> = Vec::new();
        for round in rounds {
            let push = self.push(platform, round, POLL_INTERVAL)?;
            for (step, seconds) in split(push.begin, &push.lines, push.first_response) {
                let at = steps.iter().position(|(name, _)| *name == step).unwrap_or_else(|| {
                    steps.push((step, Series::default()));
                    steps.len() - 1
                });
                steps[at].1.add(seconds);
            }
        }
        for (step, series) in &steps {
            println!("push, {title}, {step}: {}", series.summary("s"));
        }
        Ok(())
    }
}

fn split(begin: Instant, marks: &[(String, Instant)], page: Instant) -> Vec<(&'static str, f64)> {
    let mut from = begin;
    let mut steps = Vec::new();
    for (step, words) in STEPS {
        let mark = match words {
            "" => marks.last(),
            words => marks.iter().find(|(line, _)| line.contains(words)),
        };
        // The step is left out if the push did not print its line.
        let Some((_, at)) = mark else { continue };
        steps.push((step, at.saturating_duration_since(from).as_secs_f64()));
        from = *at;
    }
    // All but the buildpack and the deployment.
    let is_platform =
        |step: &str| !["runtime", "buildpack", "release and deployment"].contains(&step);
    let share = steps.iter().filter(|(step, _)| is_platform(step)).map(|(_, time)| time).sum();
    steps.push(("the platform's share", share));
    steps.push(("the whole push", from.saturating_duration_since(begin).as_secs_f64()));
    steps.push(("push to first answer", page.saturating_duration_since(begin).as_secs_f64()));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_is_split_at_its_packet_lines() {
        let begin = Instant::now();
        let at = |seconds: u64| begin + Duration::from_secs(seconds);
        let marks = [
            ("remote: -----> Building hello...\n".to_owned(), at(1)),
            ("remote: =====> Application deployed\n".to_owned(), at(4)),
            (String::new(), at(5)),
        ];
        let want = [
            ("receive", 1.0),
            ("release and deployment", 3.0),
            ("ref stored, git ends", 1.0),
            ("the platform's share", 2.0),
            ("the whole push", 5.0),
            ("push to first answer", 3.0),
        ];
        assert_eq!(split(begin, &marks, at(3)), want);
    }
}
