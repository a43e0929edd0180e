//! The one list of the places that can hold a database's credentials. Searches and switches both walk it, so a switch
//! changes exactly what a search lists.

use std::collections::BTreeSet;
use std::fmt;

use controller_api::resource_variables::Vars;
use controller_api::write_only::{self, Values};
use controller_api::{META_RUN_SETTINGS, Release, Variable, files, references};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::error::Result;
use crate::store;
use crate::store::change::Change;
use crate::store::schedules::StoredSchedule;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    File(String),
    /// A key of a release's metadata, such as that of its release command.
    Metadata(String),
    PreviewVariable(String),
    Schedule(String),
    /// The commands and health checks of a process type.
    Settings(String),
    SharedVariable(String),
    /// A variable of the app or of a process type. It may be a reference or write-only.
    Variable(Variable),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file {path}"),
            Self::Metadata(key) => write!(f, "metadata {key}"),
            Self::PreviewVariable(name) => write!(f, "preview variable {name}"),
            Self::Schedule(id) => write!(f, "schedule {id:.8}"),
            Self::Settings(name) => write!(f, "settings of {name}"),
            Self::SharedVariable(name) => write!(f, "shared variable {name}"),
            Self::Variable(variable) => write!(f, "variable {variable}"),
        }
    }
}

/// The contents of some places of one app or team.
#[derive(Clone, Default)]
pub(crate) struct Places {
    pub(crate) release: Release,
    /// The release's write-only values.
    pub(crate) values: Values,
    pub(crate) schedules: Vec<StoredSchedule>,
    pub(crate) previews: Vars,
    pub(crate) shared: Vars,
}

impl Places {
    /// A release of the app, with its write-only values.
    pub(crate) async fn of_release(
        db: &impl GenericClient,
        app: &AppId,
        release: Release,
    ) -> Result<Self> {
        let ids = write_only::release_ids(&release);
        let mut values = Values::new();
        if !ids.is_empty() {
            let mut by_app = store::variables::values_by_app(db, &ids).await?;
            values = by_app.remove(app.as_str()).unwrap_or_default();
        }
        Ok(Self { release, values, ..Self::default() })
    }

    /// Everything that the app's jobs get with this release.
    pub(crate) async fn of_app(
        db: &impl GenericClient,
        app: &AppId,
        release: Release,
    ) -> Result<Self> {
        let schedules = store::schedules::of_app(db, app).await?;
        Ok(Self { schedules, ..Self::of_release(db, app, release).await? })
    }

    /// Calls `edit` with every text, and returns the places for which it returned true.
    pub(crate) fn edit(&mut self, mut edit: impl FnMut(&mut String) -> bool) -> BTreeSet<Place> {
        let Self { release, values, schedules, previews, shared } = self;
        let mut places = BTreeSet::new();
        let mut visit = |place: Option<Place>, text: &mut String| {
            let is_found = edit(text);
            places.extend(place.filter(|_| is_found));
            is_found
        };
        let variables = Variable::all(release).map(|(name, value)| (name, value.to_owned()));
        let variables = Vec::from_iter(variables);
        for (id, value) in values {
            let placeholder = write_only::placeholder(id);
            let holders = variables.iter().filter(|(_, text)| text.contains(&placeholder));
            let holder = holders.min_by_key(|(_, text)| text.len());
            visit(holder.map(|(name, _)| Place::Variable(name.clone())), value);
        }
        for (variable, mut value) in variables {
            if visit(Some(Place::Variable(variable.clone())), &mut value) {
                variable.set(release, Some(value));
            }
        }
        for (key, text) in &mut release.meta {
            let place = match key.strip_prefix(META_RUN_SETTINGS) {
                _ if key.starts_with(files::META_PREFIX) => continue,
                // A reference is reported as its variable.
                _ if key.starts_with(references::META_PREFIX) => None,
                Some(name) => Some(Place::Settings(name.to_owned())),
                None => Some(Place::Metadata(key.clone())),
            };
            visit(place, text);
        }
        // As JSON, a process type has all of its texts, including those of fields that are added later.
        for (name, process) in &mut release.processes {
            let env = std::mem::take(&mut process.env);
            let mut json = serde_json::to_string(process).unwrap_or_default();
            if visit(Some(Place::Settings(name.clone())), &mut json)
                && let Ok(edited) = serde_json::from_str(&json)
            {
                *process = edited;
            }
            process.env = env;
        }
        for path in Vec::from_iter(files::paths(release).map(str::to_owned)) {
            let Some(mut file) = files::get(release, &path) else { continue };
            let mut content = Vec::new();
            // The file may have another encoding than UTF-8.
            for chunk in file.content.utf8_chunks() {
                let mut text = chunk.valid().to_owned();
                visit(Some(Place::File(path.clone())), &mut text);
                content.extend_from_slice(text.as_bytes());
                content.extend_from_slice(chunk.invalid());
            }
            if content != file.content {
                file.content = content;
                files::set(release, &file);
            }
        }
        for schedule in schedules {
            visit(Some(Place::Schedule(schedule.id.clone())), &mut schedule.settings.command);
        }
        for (name, value) in previews {
            visit(Some(Place::PreviewVariable(name.clone())), value);
        }
        for (name, value) in shared {
            visit(Some(Place::SharedVariable(name.clone())), value);
        }
        places
    }

    pub(super) fn find(&self, mut matches: impl FnMut(&str) -> bool) -> BTreeSet<Place> {
        self.clone().edit(|text| matches(text))
    }

    /// The places that contain one of the markers.
    pub(crate) fn containing(&self, markers: &[String]) -> BTreeSet<Place> {
        self.find(|text| markers.iter().any(|marker| text.contains(marker.as_str())))
    }

    /// The release, after its write-only values that differ from `before` were stored. A stored value never changes,
    /// so their variables get new placeholders.
    pub(crate) async fn into_release(
        mut self,
        change: &Change<'_>,
        app: &AppId,
        before: &Values,
    ) -> Result<Release> {
        for (id, value) in std::mem::take(&mut self.values) {
            if before.get(&id) == Some(&value) {
                continue;
            }
            let stored = store::variables::insert_value(change, app, &value).await?;
            let old = write_only::placeholder(&id);
            let new = write_only::placeholder(&stored);
            self.edit(|text| super::replacement::replace(text, &old, &new, |_, _| true));
        }
        Ok(self.release)
    }
}
