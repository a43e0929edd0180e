//! The hosts, and the findings of `doctor`.

use controller_api as api;

use super::row::{Row, get};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::identity::plain_http;
use crate::observability::doctor::{self, Cache};

pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/hosts", ClusterAdmin, doctor::hosts, "List hosts")
            .note("Includes members that do not respond. The result is cached briefly.")
            .extension(Cache::<Vec<api::ClusterHost>>::new())
            .returns::<Vec<api::ClusterHost>>(),
        get("/doctor", ClusterAdmin, doctor::diagnose, "Diagnose the cluster")
            .note("Runs the checks of `flynn-host doctor`. The result is cached briefly.")
            .extension(Cache::<api::Diagnosis>::new())
            .returns::<api::Diagnosis>(),
        get("/plain-http-clients", ClusterAdmin, plain_http::list, "List clients without TLS")
            .note("The credentials that reached the router over plain HTTP recently, the latest first.")
            .returns::<Vec<api::PlainHttpClient>>(),
    ]
}
