//! The steps that replace data from a backup, and undo that.

use controller_api::Restore;

use super::super::steps::{Part, Who};
use super::{ALL, Announced, Facts, Result, World, require, side};

/// What the model knows about the restores of the project, or of the plain app.
#[derive(Default)]
pub(super) struct Restores {
    /// The writes in the backup.
    saved: Option<Vec<u8>>,
    /// Those that can be undone, the latest last.
    done: Vec<Replacement>,
    /// Whether a fork may have taken the place of a restored database.
    pub(super) has_fork: bool,
}

/// A restore, and the writes and facts before it.
struct Replacement {
    id: String,
    part: Part,
    data: Vec<u8>,
    facts: Facts,
}

fn announce(who: Who, part: Part) -> Announced {
    let name = match part {
        Part::All => "",
        Part::Database => return Vec::new(),
        Part::Volume => "mount /data",
    };
    let apps = ALL.into_iter().filter(|it| side(*it) == side(who));
    apps.map(|it| (it, name.to_owned())).collect()
}

impl World<'_> {
    pub(super) async fn back_up(&mut self) {
        let cluster = &self.runner.setup.cluster;
        let file = self.runner.backups.archive(cluster, 0, |_| {}).await;
        self.runner.backups.store(cluster, file, false).await;
        for (restores, data) in self.restores.iter_mut().zip(&self.data) {
            restores.saved = Some(data.clone());
        }
    }

    async fn facts_of_side(&self, who: Who) -> Result<Facts> {
        let mut facts = self.facts().await?;
        facts.retain(|(app, _), _| side(*app) == side(who));
        Ok(facts)
    }

    pub(super) async fn restore(&mut self, who: Who, part: Part) -> Result<Announced> {
        if self.restores[side(who)].saved.is_none() {
            self.back_up().await;
            self.check_data().await?;
        }
        let (command, volume) = match who {
            Who::Plain => (format!("-a {} backup", self.plain), "data"),
            Who::Web | Who::Worker => {
                (format!("backup -p {}", self.project), self.file["VOLUME"].as_str())
            }
        };
        let (only, refusals): (String, &[&str]) = match part {
            Part::All => (String::new(), &[]),
            // The backup also has the database that a fork has replaced.
            Part::Database => ("--only mysql".to_owned(), &["is ambiguous"]),
            Part::Volume => {
                (format!("--only {volume}"), &["is not in the backup", "no current release mounts"])
            }
        };
        let facts = self.facts_of_side(who).await?;
        let words = format!("{command} restore --replace -y --json {only}");
        let output = self.attempt(&words, refusals).await?;
        if output.status != 0 {
            return Ok(Vec::new());
        }
        let id = serde_json::from_str::<Restore>(&output.out).unwrap().id.to_string();
        let restores = &mut self.restores[side(who)];
        restores.done.push(Replacement { id, part, data: self.data[side(who)].clone(), facts });
        if part != Part::Volume {
            self.data[side(who)] = restores.saved.clone().unwrap();
            self.replaced[side(who)] = None;
        }
        Ok(announce(who, part))
    }

    pub(super) async fn undo_restore(&mut self, who: Who) -> Result<Announced> {
        let restores = &mut self.restores[side(who)];
        let Some(Replacement { id, part, data, facts }) = restores.done.pop() else {
            return Ok(Vec::new());
        };
        let refusals: &[&str] = if restores.has_fork { &["replaced since"] } else { &[] };
        if self.attempt(&format!("backup restores undo -y {id}"), refusals).await?.status != 0 {
            return Ok(Vec::new());
        }
        if part != Part::Volume {
            self.data[side(who)] = data;
            self.replaced[side(who)] = None;
        }
        let after = self.facts_of_side(who).await?;
        require(part != Part::All || after == facts, "an undo does not return", || {
            format!("{facts:?} became {after:?}")
        })?;
        Ok(announce(who, part))
    }
}
