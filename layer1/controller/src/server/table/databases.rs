//! The servers of replicated databases, and their continuous backups.

use controller_api::Role::{Admin, Viewer};

use super::Topic;
use super::row::{Row, get, post};
use super::schema::{Schema, object};
use crate::apps::databases::{self, backups};
use crate::identity::auth::Rule::{Authenticated, ClusterAdmin};

pub(super) fn topic() -> Topic {
    Topic { name: "Database servers", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/databases/{service}", ClusterAdmin, databases::get, "Describe the servers")
            .returns("DatabaseCluster"),
        post("/databases/{service}/failover", ClusterAdmin, databases::fail_over, "Fail over")
            .takes("FailoverRequest"),
        post(
            "/databases/{service}/alone",
            ClusterAdmin,
            databases::continue_alone,
            "Continue with one server",
        )
        .takes("AloneRequest"),
        get("/databases/{service}/backups", Authenticated, backups::get, "List backups")
            .checks(Viewer, "an app with a database of the service")
            .returns("DatabaseBackups"),
        post(
            "/databases/{service}/restores",
            Authenticated,
            backups::begin_restore,
            "Restore to a point in time",
        )
        .checks(Admin, "the apps of both databases")
        .takes("NewRestore")
        .returns("DatabaseRestore"),
        get(
            "/databases/{service}/restores/{id}",
            Authenticated,
            backups::get_restore,
            "Get a restore",
        )
        .checks(Admin, "the app of the target database")
        .returns("DatabaseRestore"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "DatabaseCluster",
            "The servers of a database engine.",
            &[
                ("generation!", "count", ""),
                ("singleton", "boolean", "The primary acknowledges writes without a replica."),
                ("synced", "boolean", "The sync has every acknowledged write."),
                ("frozen", "string", "The reason, if the cluster is frozen."),
                ("change", "DatabaseChange", ""),
                ("lag_unit", "string", "What `behind` counts; bytes if absent."),
                ("servers!", "[DatabaseServer]", "In replication order."),
            ],
        ),
        object(
            "DatabaseChange",
            "The last change of the primary or the sync.",
            &[("at!", "time?", ""), ("reason!", "string", ""), ("failover!", "boolean", "")],
        ),
        object(
            "DatabaseServer",
            "A database server.",
            &[
                ("id!", "string", ""),
                ("host!", "string", ""),
                ("job", "string", "The ID of its job, or of its last known one."),
                ("addr!", "string", ""),
                ("role!", "string", "`primary`, `sync`, `async`, `deposed` or `unassigned`."),
                ("is_reachable!", "boolean", ""),
                ("read_write!", "boolean", ""),
                ("behind", "count", "Replication lag."),
                ("problem", "string", ""),
            ],
        ),
        object(
            "FailoverRequest",
            "A request for a new primary.",
            &[("to", "string?", "A server's ID; the sync by default.")],
        ),
        object(
            "AloneRequest",
            "A request to continue without the other servers.",
            &[
                (
                    "server",
                    "string?",
                    "A server's ID; the first reachable one with data by default.",
                ),
                ("accept_loss", "boolean", "Even if it may lack acknowledged writes."),
            ],
        ),
        object(
            "DatabaseBackups",
            "The state of continuous backups.",
            &[
                ("bases!", "[BaseBackup]", "The oldest first."),
                ("wal_bytes!", "count", ""),
                ("archived_until!", "time?", ""),
                ("drill!", "RestoreDrill?", ""),
                ("problems!", "[string]", ""),
                ("encrypted", "boolean", "Whether new files are encrypted."),
            ],
        ),
        object(
            "BaseBackup",
            "A base backup.",
            &[("finished_at!", "time", ""), ("bytes!", "count", "")],
        ),
        object(
            "RestoreDrill",
            "The last test of a restore.",
            &[
                ("at!", "time", ""),
                ("seconds!", "count", ""),
                ("databases!", "count", ""),
                ("error!", "string?", ""),
            ],
        ),
        object(
            "NewRestore",
            "A request to restore a database to a point in time.",
            &[
                ("database!", "string", "Its name in the backup."),
                ("at!", "time", ""),
                ("into!", "{string}", "The variables of the empty resource to restore into."),
                (
                    "untrusted",
                    "boolean",
                    "Run nothing as the superuser. Always true below cluster-admin.",
                ),
            ],
        ),
        object(
            "DatabaseRestore",
            "The state of a restore.",
            &[
                ("id!", "string", ""),
                ("is_finished!", "boolean", ""),
                ("error!", "string?", ""),
                ("warnings", "[string]", ""),
            ],
        ),
    ]
}
