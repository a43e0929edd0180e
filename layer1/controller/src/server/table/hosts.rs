//! The hosts, and the findings of `doctor`.

use controller_api as api;

use super::row::{Cheap, Row, Unaudited, get};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::observability::doctor::{self, Cache};
use crate::observability::unsafe_apps;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/hosts", ClusterAdmin, Unaudited, Cheap, doctor::hosts, "List hosts")
            .note("Includes members that do not respond. The result is cached briefly.")
            .extension(Cache::<Vec<api::ClusterHost>>::new())
            .returns::<Vec<api::ClusterHost>>(),
        get("/doctor", ClusterAdmin, Unaudited, Cheap, doctor::diagnose, "Diagnose the cluster")
            .note("Runs the checks of `flynn-host doctor`. The result is cached briefly.")
            .extension(Cache::<api::Diagnosis>::new())
            .returns::<api::Diagnosis>(),
        get("/unsafe-apps", ClusterAdmin, Unaudited, Cheap, unsafe_apps::list, "List apps in an unsafe state")
            .note("The apps that expose or can lose something in a way that is now refused or prevented.")
            .returns::<Vec<api::UnsafeApp>>(),
    ]
}
