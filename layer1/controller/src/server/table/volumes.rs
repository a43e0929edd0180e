//! Volumes and their files.

use controller_api::Role::{Admin, Deployer, Viewer};
use controller_api::{VolumeState, VolumeType};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::apps::volumes::{self, files, size};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::body_limit::BodyLimit;

const ARCHIVE: &str = "application/gzip";
const TYPE: &str = "The process type.";
const PATH: &str = "The path in the job.";

pub(super) fn topic() -> Topic {
    Topic { name: "Volumes", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/volumes", Authenticated, volumes::list, "List volumes")
            .filtered()
            .returns("[Volume]"),
        put("/volumes/{id}", ClusterAdmin, volumes::put, "Record a volume")
            .note("For the scheduler.")
            .takes("Volume").limit(BodyLimit::MEDIUM)
            .returns("Volume"),
        get("/apps/{app}/volumes", App(Viewer), volumes::list_of_app, "List an app's volumes")
            .returns("[Volume]"),
        get("/apps/{app}/volumes/persistent", App(Viewer), files::list, "List the volumes in use")
            .note("Those that an export includes, least recently used first.")
            .returns("[Volume]"),
        get("/apps/{app}/volumes/{id}", App(Viewer), volumes::get, "Get a volume")
            .returns("Volume"),
        get(
            "/apps/{app}/volumes/{id}/files",
            App(Deployer),
            files::export,
            "Download a volume's files",
        )
        .downloads(ARCHIVE),
        post("/apps/{app}/volumes", App(Admin), files::import, "Create a volume from an archive")
            .query("release!", "string", "The release's ID or number.")
            .query("type!", "string", TYPE)
            .query("path!", "string", PATH)
            .query("size", "count", "The size limit in bytes. It is raised if the files need more.")
            .query("host", "string", "The host that gets the volume.")
            .uploads(ARCHIVE).limit(BodyLimit::STREAM)
            .returns("Volume"),
        delete("/apps/{app}/volumes", App(Admin), volumes::remove, "Remove volumes")
            .query("type!", "string", TYPE)
            .query("path!", "string", PATH)
            .returns("[Volume]"),
        post(
            "/apps/{app}/volumes/restore",
            App(Admin),
            volumes::restore,
            "Restore removed volumes",
        )
        .query("type!", "string", TYPE)
        .query("path!", "string", PATH)
        .returns("[Volume]"),
        get("/apps/{app}/volumes/orphaned", App(Admin), volumes::list_orphaned, "List the volumes of deleted apps")
            .note("Those that the caller can give to this app. It is empty without the role admin on the app's team.")
            .returns("[OrphanedVolume]"),
        post("/apps/{app}/volumes/adopt", App(Admin), volumes::adopt, "Restore the volumes of a deleted app")
            .note("Also requires the role admin on the team of both apps.")
            .query("from!", "string", "The name or ID of the deleted app, or the ID of its volume.")
            .query("type!", "string", TYPE)
            .query("path!", "string", PATH)
            .returns("[Volume]"),
        post("/apps/{app}/volumes/resize", App(Admin), size::resize, "Grow volumes")
            .query("type!", "string", TYPE)
            .query("path!", "string", PATH)
            .takes("VolumeSize")
            .returns("[ResizedVolume]"),
        put(
            "/apps/{app}/volumes/{id}/decommission",
            App(Admin),
            volumes::decommission,
            "Decommission a volume",
        )
        .note("No new job gets the volume.")
        .takes("Volume").limit(BodyLimit::MEDIUM)
        .returns("Volume"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Volume",
            "The record of a volume.",
            &[
                ("id!", "uuid", ""),
                ("host_id", "string", ""),
                ("type", "VolumeType|''", ""),
                ("state", "VolumeState|''", ""),
                ("app", "uuid", ""),
                ("release", "uuid", ""),
                ("job", "string", "The job that mounts it."),
                ("job_type", "string", "The process type."),
                ("path", "string", "The path in the job."),
                ("size", "integer", "The limit in bytes; absent for none."),
                ("delete_on_stop", "boolean", ""),
                ("meta", "{string}", ""),
                ("kept_until", "time", "Until when a removed volume can be restored."),
                ("app_deleted", "boolean", "The scheduler may destroy it."),
                ("used_at", "time", ""),
                ("decommissioned_at", "time", ""),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        one_of("VolumeType", "What a volume contains.", VolumeType::ALL),
        one_of("VolumeState", "The state of a volume.", VolumeState::ALL),
        object(
            "OrphanedVolume",
            "A volume of a deleted app.",
            &[("volume!", "Volume", ""), ("app_name!", "string", "")],
        ),
        object("VolumeSize", "The new size of a volume.", &[("size!", "count", "Bytes.")]),
        object(
            "ResizedVolume",
            "The result of growing a volume.",
            &[
                ("volume!", "Volume", ""),
                ("needs_restart!", "boolean", "Only the next job gets the new size."),
            ],
        ),
    ]
}
