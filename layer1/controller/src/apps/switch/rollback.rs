//! A rollback repeats, in the earlier release, the switches that the app has made since.

use std::collections::BTreeSet;

use controller_api::resource_variables::Vars;
use controller_api::{Release, Resource, Variable};

use super::replacement::Url;
use super::{DatabaseSwitch, Places, id, reader_name};

/// `places` has the release that `managed_variables::for_rollback` returns for `target`. The URLs that it has changed
/// show the switches, and this makes all other places follow them.
pub(crate) fn follow_in_rollback(
    places: &mut Places,
    target: &Release,
    current: &Places,
    attached: &[Resource],
) {
    let mut switches = BTreeSet::new();
    // The users of the databases that the app still has where the target had them, or in the place of another.
    let mut in_use = BTreeSet::new();
    for (variable, old) in Variable::all(target) {
        let new = variable.get(&places.release).unwrap_or_default();
        let now = user(variable.get(&current.release).unwrap_or_default());
        if user(old).is_some() && (user(old) == now || user(old) != user(new)) {
            in_use.extend(now.map(str::to_owned));
        }
        let is_same_engine = old.split(':').next() == new.split(':').next();
        switches
            .extend(login(old).zip(login(new)).filter(|(old, new)| is_same_engine && old != new));
    }
    // Otherwise only single variables were changed by hand.
    switches
        .retain(|(old, new)| id(old) == id(new) || id(old).is_none_or(|it| !in_use.contains(it)));
    let mut texts = BTreeSet::new();
    current.find(|text| texts.insert(text.to_owned()));
    // A switch from an attached database to itself replaces its former passwords.
    let rotations = attached.iter().map(|it| (it.env.clone(), it.env.clone()));
    for (old, new) in switches.into_iter().chain(rotations) {
        let name = reader_name(&new);
        let mut urls = texts.iter().flat_map(|text| Url::all(text));
        let reader = urls.find(|url| Some(url.user) == name.as_deref());
        let readers = [None, reader.map(|url| url.password.to_owned())];
        let replacement =
            DatabaseSwitch::new(&old, &new).with_readers(readers).replacement(places, attached);
        // What the app has now stays, even if it names the old database.
        places.edit(|text| !texts.contains(text) && replacement.in_text(text));
    }
}

fn user(value: &str) -> Option<&str> {
    Url::all(value).next().map(|url| url.user)
}

/// The variables of a database in the cluster of which only a URL is known, without that URL's options.
fn login(value: &str) -> Option<Vars> {
    let Url { user, password, host, name } = Url::all(value).find(|it| it.service().is_some())?;
    Some(Vars::from([(String::new(), format!("://{user}:{password}@{host}:/{name}"))]))
}
