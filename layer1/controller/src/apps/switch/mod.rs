//! Switches an app from one database to another, or to the same one with a new password or server (ADR 71).
//!
//! The caller decides which apps may have the new credentials. A switch has two halves, because a release may fail to
//! deploy: [`DatabaseSwitch::edit_release`] comes before the deployment, and [`DatabaseSwitch::complete`] after it.

mod places;
mod replacement;
mod rollback;

use std::collections::BTreeSet;

use controller_api::resource_variables::{self, MIN_GENERATED_LENGTH, Vars};
use controller_api::{DatabaseEngine, Release, Resource, write_only};
use kit_ids::AppId;

pub(crate) use self::places::{Place, Places};
pub(crate) use self::replacement::Replacement;
use self::replacement::{DOMAIN, Url};
pub(crate) use self::rollback::follow_in_rollback;
use crate::error::Result;
use crate::store;
use crate::store::change::Change;

/// What the name of the read-only login adds to that of the database's user.
const READER_SUFFIX: &str = "_read";
/// How many former passwords are replaced in one app. Each costs a pass over all of its texts.
const MAX_FORMER_PASSWORDS: usize = 32;
/// How many places a message names.
const MAX_NAMED: usize = 20;

/// The variables of the old and the new resource. It has no `Debug`, because they are secrets.
#[derive(Clone)]
pub(crate) struct DatabaseSwitch {
    old: Vars,
    new: Vars,
    /// The passwords of their read-only logins, as far as they are known.
    readers: [Option<String>; 2],
}

impl DatabaseSwitch {
    /// If `new` is empty, the old passwords are erased.
    pub(crate) fn new(old: &Vars, new: &Vars) -> Self {
        Self { old: old.clone(), new: new.clone(), readers: [None, None] }
    }

    /// An attached app needs only the new password, unless it has the old one outside a URL.
    pub(crate) fn with_readers(self, readers: [Option<String>; 2]) -> Self {
        Self { readers, ..self }
    }

    /// Both halves, for a release that becomes current in the same transaction. Returns warnings.
    pub(crate) async fn apply(
        &self,
        change: &Change<'_>,
        app: &AppId,
        release: &mut Release,
    ) -> Result<Vec<String>> {
        let mut warnings = self.edit_release(change, app, release).await?;
        warnings.extend(self.complete(change, app, release).await?);
        Ok(warnings)
    }

    /// Switches a release of the app that is not stored yet. Returns warnings.
    pub(crate) async fn edit_release(
        &self,
        change: &Change<'_>,
        app: &AppId,
        release: &mut Release,
    ) -> Result<Vec<String>> {
        let mut places = Places::of_app(change.tx(), app, release.clone()).await?;
        let before = places.values.clone();
        self.edit(&mut places, &store::resources::of_app(change.tx(), app).await?);
        let warnings = self.warnings(&store::resources::app_name(change.tx(), app).await?, &places);
        *release = places.into_release(change, app, &before).await?;
        Ok(warnings)
    }

    /// Switches what the app has outside its release, once that is current. Returns warnings.
    pub(crate) async fn complete(
        &self,
        change: &Change<'_>,
        app: &AppId,
        release: &Release,
    ) -> Result<Vec<String>> {
        let db = change.tx();
        let places = Places::of_app(db, app, release.clone()).await?;
        let replacement = self.replacement(&places, &store::resources::of_app(db, app).await?);
        for mut schedule in places.schedules {
            if replacement.in_text(&mut schedule.settings.command) {
                store::schedules::set_settings(change, &schedule.id, &schedule.settings).await?;
            }
        }
        let mut warnings = Vec::new();
        let uses = store::variables::uses_of_app(db, app).await?;
        if uses.is_empty() {
            return Ok(warnings);
        }
        let team = store::apps::find_any(db, app.as_str()).await?.team_name().to_owned();
        let variables = store::variables::of_team(db, &team).await?;
        let filled = write_only::filled(release, &places.values).unwrap_or_default();
        for used in uses {
            let Some(shared) = variables.get(&used.shared) else { continue };
            if filled.env.get(&used.name) == Some(&shared.value) {
                let placeholder = release.env.get(&used.name).map(String::as_str);
                let placeholder =
                    placeholder.filter(|it| shared.write_only && write_only::is_placeholder(it));
                store::variables::put_use(change, app, &used.name, &shared.id, placeholder).await?;
            } else if replacement.in_text(&mut shared.value.clone()) {
                // The app would be listed as outdated, and deploying the shared value would switch it back.
                store::variables::delete_use(change, app, &used.name).await?;
                warnings.push(format!(
                    "{} of {} no longer refers to the shared variable {}, which has the old credentials.",
                    used.name, used.app, used.shared
                ));
            }
        }
        Ok(warnings)
    }

    /// Switches the places of an app with these resources. Returns what it has replaced, for further texts.
    pub(crate) fn edit(&self, places: &mut Places, attached: &[Resource]) -> Replacement {
        let replacement = self.replacement(places, attached);
        // Short values, such as ports and the names of servers, change only in the provider's own variables.
        let is_default = !self.is_other(&places.release.env);
        let Release { env, processes, .. } = &mut places.release;
        for env in std::iter::once(env).chain(processes.values_mut().map(|it| &mut it.env)) {
            if self.is_other(env) || !(is_default || self.engine_id(env).is_some()) {
                continue;
            }
            for (name, value) in env.iter_mut() {
                if let Some(new) =
                    self.new.get(name).filter(|_| self.old.get(name) == Some(&*value))
                {
                    value.clone_from(new);
                }
            }
        }
        places.edit(|text| replacement.in_text(text));
        replacement
    }

    /// The replacement for texts whose holder is not known to be attached. It exchanges only the values that a text
    /// has, so whoever has the read-only password never gets the owner's.
    pub(crate) fn exact(&self) -> Replacement {
        let mut pairs = Vec::new();
        for (name, old) in &self.old {
            let Some(new) = self.new.get(name) else { continue };
            if DatabaseEngine::of_server_variable(name).is_none() {
                pairs.push((old.clone(), new.clone()));
            }
            if let Some((old, new)) = Url::all(old).zip(Url::all(new)).next() {
                let parts =
                    [(old.user, new.user), (old.password, new.password), (old.name, new.name)];
                // An import's client chooses the old values, which must not make a text grow with each pair.
                let parts = parts.into_iter().filter(|(old, new)| new.len() <= old.len());
                pairs.extend(parts.map(|(old, new)| (old.to_owned(), new.to_owned())));
            }
        }
        if self.new.is_empty() {
            let passwords = resource_variables::passwords([&self.old]);
            pairs.extend(passwords.into_iter().map(|it| (it, String::new())));
        }
        pairs.extend(self.readers[0].clone().zip(self.readers[1].clone()));
        pairs.retain(|(old, _)| old.len() >= MIN_GENERATED_LENGTH);
        let own = pairs.iter().map(|(_, new)| new.clone()).filter(|it| !it.is_empty()).collect();
        pairs.retain(|(old, new)| old != new);
        // A URL contains the other values.
        pairs.sort_by_key(|(old, _)| std::cmp::Reverse(old.len()));
        let services = service(&self.old).zip(service(&self.new));
        let services = services.map(|(old, new)| (old.to_owned(), new.to_owned()));
        let is_shared = |old| DatabaseEngine::ALL.iter().any(|it| it.service == Some(old));
        let beside = service(&self.old).is_some_and(is_shared).then_some(own);
        Replacement { pairs, beside, ..Replacement::of_services(services) }
    }

    fn replacement(&self, places: &Places, attached: &[Resource]) -> Replacement {
        let mut replacement = self.exact();
        let Some(old) = id(&self.old) else { return replacement };
        let is_own = |url: &Url<'_>| url.user == old || url.host.split('.').any(|it| it == old);
        let reader = reader_name(&self.old);
        let new_password = url(&self.new).map_or("", |it| it.password);
        let new_reader = self.readers[1].as_deref().or(self.new.is_empty().then_some(""));
        let mut former = BTreeSet::new();
        let mut has_other_login = false;
        places.find(|text| {
            for url in Url::all(text) {
                if Some(url.user) == reader.as_deref() {
                    former.extend(new_reader.map(|new| (url.password.to_owned(), new)));
                } else if is_own(&url) {
                    former.insert((url.password.to_owned(), new_password));
                } else {
                    has_other_login |=
                        url.has_literal_user() && url.service() == service(&self.old);
                }
            }
            false
        });
        let env = &places.release.env;
        let engine = self.engine().filter(|it| it.id(env) == Some(old));
        former.extend(
            engine
                .and_then(|it| env.get(it.password_variable))
                .map(|it| (it.clone(), new_password)),
        );
        // A rollback or an earlier rotation may have left a former password. Anybody can write such a URL, so only an
        // attached app gets the new password for it.
        if self.new.is_empty() || attached.iter().any(|it| id(&it.env) == id(&self.new)) {
            // A password of another length was not generated, and may match unrelated text.
            let former = former.into_iter().filter(|(old, new)| {
                old.len() >= MIN_GENERATED_LENGTH
                    && (old.len() == new.len() || self.new.is_empty())
                    && old != new
            });
            let former = former.take(MAX_FORMER_PASSWORDS).map(|(old, new)| (old, new.to_owned()));
            replacement.pairs.extend(former);
        }
        let host = format!(".{}{DOMAIN}", service(&self.old).unwrap_or_default());
        let mut databases = attached.iter().map(|it| &it.env).chain([env]);
        let is_neighbor =
            |env: &Vars| self.is_other(env) && env.values().any(|it| it.ends_with(&host));
        if !has_other_login && !databases.any(is_neighbor) {
            replacement.beside = None;
        }
        replacement
    }

    /// Names the places that [`Self::edit`] could not switch.
    pub(crate) fn warnings(&self, app: &str, places: &Places) -> Vec<String> {
        let mut warnings = Vec::new();
        let password = |env| url(env).map(|it| it.password);
        if self.readers[1].is_none() && password(&self.old) != password(&self.new) {
            let found = places.containing(reader_name(&self.new).as_slice());
            warnings.extend((!found.is_empty()).then(|| {
                format!(
                    "{app} cannot use the read-only login until you set its new URL in {}. The database's command \
                     `read-only add` prints it.",
                    names(&found).join(", ")
                )
            }));
        }
        if let Some((old, _)) = self.exact().services.first() {
            let host = format!(".{old}{DOMAIN}");
            // A URL's user says which database it means.
            let mut found = places.find(|text| {
                let urls = Url::all(text)
                    .filter(|url| url.has_literal_user() && url.host.ends_with(&host));
                text.matches(&host).count() > urls.count()
            });
            found.retain(|place| {
                !matches!(place, Place::Variable(it) if DatabaseEngine::of_server_variable(&it.name).is_some())
            });
            warnings.extend((!found.is_empty()).then(|| {
                format!(
                    "{app} has several databases on {old}{DOMAIN}, so that name was kept in {}. Change it where it \
                     means this database.",
                    names(&found).join(", ")
                )
            }));
        }
        warnings
    }

    fn engine(&self) -> Option<DatabaseEngine> {
        DatabaseEngine::ALL.into_iter().find(|engine| engine.id(&self.old).is_some())
    }

    fn engine_id<'a>(&self, env: &'a Vars) -> Option<&'a str> {
        self.engine()?.id(env)
    }

    /// Whether the provider's variables in `env` are those of a third database.
    fn is_other(&self, env: &Vars) -> bool {
        let found = self.engine_id(env);
        found.is_some() && found != self.engine_id(&self.old) && found != self.engine_id(&self.new)
    }
}

fn url(env: &Vars) -> Option<Url<'_>> {
    env.values().find_map(|value| Url::all(value).next())
}

fn service(env: &Vars) -> Option<&str> {
    url(env)?.service()
}

/// The generated name that identifies the database with these variables. It is a part of its URLs, and never changes.
pub(crate) fn id(env: &Vars) -> Option<&str> {
    let id = DatabaseEngine::ALL.iter().find_map(|engine| engine.id(env));
    id.or_else(|| Some(url(env)?.user)).filter(|it| it.len() >= MIN_GENERATED_LENGTH)
}

/// The name that the database's read-only login has, if there is one.
pub(crate) fn reader_name(env: &Vars) -> Option<String> {
    Some(format!("{}{READER_SUFFIX}", id(env)?))
}

/// The values by which any login to the database is found, even one with a former password.
pub(crate) fn markers(env: &Vars) -> Vec<String> {
    let mut markers = resource_variables::passwords([env]);
    markers.extend(id(env).map(str::to_owned));
    markers
}

/// The names of places, as many as fit into a message.
pub(crate) fn names(places: &BTreeSet<Place>) -> Vec<String> {
    let mut names = Vec::from_iter(places.iter().take(MAX_NAMED).map(ToString::to_string));
    names.extend((places.len() > MAX_NAMED).then(|| format!("{} more", places.len() - MAX_NAMED)));
    names
}
