//! The hosts, and the findings of `doctor`.

use controller_api::{ClusterHost, Diagnosis};

use super::Topic;
use super::row::get;
use super::schema::{Schema, object};
use crate::identity::auth::Rule::ClusterAdmin;
use crate::identity::plain_http;
use crate::observability::doctor::{self, Cache};

pub(super) fn topic() -> Topic {
    let rows = vec![
        get("/hosts", ClusterAdmin, doctor::hosts, "List hosts")
            .note("Includes members that do not respond. The result is cached briefly.")
            .extension(Cache::<Vec<ClusterHost>>::new())
            .returns("[ClusterHost]"),
        get("/doctor", ClusterAdmin, doctor::diagnose, "Diagnose the cluster")
            .note("Runs the checks of `flynn-host doctor`. The result is cached briefly.")
            .extension(Cache::<Diagnosis>::new())
            .returns("Diagnosis"),
        get("/plain-http-clients", ClusterAdmin, plain_http::list, "List clients without TLS")
            .note("The credentials that reached the router over plain HTTP recently, the latest first.")
            .returns("[PlainHttpClient]"),
    ];
    Topic { name: "Hosts and findings", rows, schemas: schemas() }
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "PlainHttpClient",
            "A key, token or session that was sent without TLS.",
            &[
                ("name!", "string", "Its name in the audit log."),
                ("token", "uuid", "Absent for the cluster key."),
                ("address!", "string", "The client's address at `last_used_at`."),
                ("last_used_at!", "time", ""),
            ],
        ),
        object(
            "ClusterHost",
            "A host that does not respond has only its address, its state and perhaps its ID.",
            &[
                ("id", "string", ""),
                ("address!", "string", ""),
                ("state!", "'ready'|'draining'|'unregistered'|'stopped'|'unreachable'", ""),
                ("version", "string", ""),
                ("jobs", "count", "Starting or running."),
                ("memory", "HostCapacity", "In bytes."),
                ("cpu", "HostCapacity", "In thousandths of a CPU."),
                ("tags!", "{string}", ""),
            ],
        ),
        object(
            "HostCapacity",
            "What a host offers to jobs, and what they have reserved.",
            &[("total!", "count", ""), ("reserved!", "count", "")],
        ),
        object(
            "Diagnosis",
            "The state of the cluster.",
            &[
                ("healthy!", "boolean", "Whether all findings are notes."),
                ("summary!", "string", ""),
                ("findings!", "[Finding]", "The worst first."),
                ("checked_at!", "time", ""),
            ],
        ),
        object(
            "Finding",
            "One problem.",
            &[
                ("code!", "string", "Such as `disk-full`."),
                ("severity!", "'critical'|'warning'|'note'", ""),
                ("host", "string", ""),
                ("seen!", "string", "What was observed."),
                ("why!", "string", "Why it matters."),
                ("next!", "[Remedy]", "The most likely remedy first."),
            ],
        ),
        object(
            "Remedy",
            "A command that may fix a problem.",
            &[
                ("when", "string", "The condition under which it applies."),
                ("on", "string", "The host to run it on."),
                ("command!", "string", ""),
            ],
        ),
    ]
}
