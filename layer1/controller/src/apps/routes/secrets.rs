//! Private keys and password digests are returned to cluster admins only. Other clients send a route back without
//! them, and it keeps the stored ones.

use controller_api::Route;

use super::managed;
use crate::identity::auth::Caller;

/// The route as the caller may see it.
pub(super) fn shown(caller: &Caller, route: Route) -> Route {
    if caller.is_cluster_admin() { route } else { route.without_secrets() }
}

/// Undoes [`shown`] in the body of an update. What does not match the stored route stays incomplete and is refused.
pub(super) fn restore(caller: &Caller, wanted: &mut Route, stored: &Route) {
    if caller.is_cluster_admin() {
        return;
    }
    // An automatic certificate may have been renewed since the client read it.
    let is_unchanged = wanted.wanted_certificate().is_some_and(|pair| {
        let is_stored = stored.certificate.as_ref().is_some_and(|own| own.cert == pair.cert);
        pair.key.is_empty() && (is_stored || managed::has_ordered(wanted))
    });
    if is_unchanged {
        wanted.certificate = None;
    }
    let known = stored.settings.as_ref().map_or(&[][..], |settings| &settings.users);
    let users = wanted.settings.iter_mut().flat_map(|settings| &mut settings.users);
    for user in users.filter(|user| user.digest.is_empty()) {
        if let Some(known) = known.iter().find(|known| known.name == user.name) {
            user.clone_from(known);
        }
    }
}
