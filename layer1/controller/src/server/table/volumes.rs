//! Volumes and their files.

use controller_api as api;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::row::{Cheap, Restore, Row, TeamAudit, Unaudited, delete, get, post, put};
use crate::apps::volumes::{self, claim, files, moves, size};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

const ARCHIVE: &str = "application/gzip";
const TYPE: &str = "The process type.";
const NAME: &str = "The name of a shared volume, in place of `type` and `path`.";
const PATH: &str = "The path in the job.";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/volumes", Authenticated, Unaudited, Cheap, volumes::list, "List volumes")
            .filtered()
            .returns::<Vec<api::Volume>>(),
        put("/volumes/{id}", ClusterAdmin, TeamAudit, Cheap, volumes::put, "Record a volume")
            .note("For the scheduler.")
            .takes::<api::Volume>()
            .limit(BodyLimit::MEDIUM)
            .returns::<api::Volume>(),
        get("/apps/{app}/volumes", App(Viewer), Unaudited, Cheap, volumes::list_of_app, "List an app's volumes")
            .returns::<Vec<api::Volume>>(),
        get("/apps/{app}/volumes/persistent", App(Viewer), Unaudited, Cheap, files::list, "List the volumes in use")
            .note("Those that an export includes, least recently used first.")
            .returns::<Vec<api::Volume>>(),
        post("/apps/{app}/volumes/claim", ClusterAdmin, TeamAudit, Cheap, claim::for_scheduler, "Get the shared volumes of a job")
            .note("For the scheduler. Volumes that do not exist yet are created.")
            .takes::<api::VolumeClaim>()
            .returns::<api::ClaimedVolumes>(),
        get("/apps/{app}/volumes/{id}", App(Viewer), Unaudited, Cheap, volumes::get, "Get a volume")
            .returns::<api::Volume>(),
        get("/apps/{app}/volumes/{id}/files", App(Deployer), TeamAudit, Cheap, files::export, "Download a volume's files")
            .note("The archive is from a snapshot, which may pause the app. Without one, it has a warning if the volume changed while it was read, or within the milliseconds before that the header `Flynn-Copy-Age-Ms` gives.")
            .query::<String>("snapshot", "A unique name, to read several volumes of one host from one snapshot.")
            .query::<String>("volumes", "In the first such request: the IDs of all volumes, separated by commas. The snapshot includes those of the app and its group that the caller may download.")
            .downloads(ARCHIVE),
        post("/apps/{app}/volumes", App(Admin), TeamAudit, Restore, files::import, "Create a volume from an archive")
            .required_query::<String>("release", "The release's ID or number.")
            .query::<String>("type", TYPE)
            .query::<String>("path", PATH)
            .query::<String>("name", NAME)
            .query::<u64>("size", "The size limit in bytes. It is raised if the files need more.")
            .query::<String>("host", "The host that gets the volume.")
            .uploads(ARCHIVE)
            .limit(BodyLimit::STREAM)
            .returns::<api::Volume>(),
        delete("/apps/{app}/volumes", App(Admin), TeamAudit, Cheap, volumes::remove, "Remove volumes")
            .query::<String>("type", TYPE)
            .query::<String>("path", PATH)
            .query::<String>("name", NAME)
            .returns::<Vec<api::Volume>>(),
        post("/apps/{app}/volumes/restore", App(Admin), TeamAudit, Cheap, volumes::restore, "Restore removed volumes")
            .query::<String>("type", TYPE)
            .query::<String>("path", PATH)
            .query::<String>("name", NAME)
            .returns::<Vec<api::Volume>>(),
        get("/apps/{app}/volumes/orphaned", App(Admin), Unaudited, Cheap, volumes::list_orphaned, "List the volumes of deleted apps")
            .note("Those that the caller can give to this app. It is empty without the role admin on the app's team.")
            .returns::<Vec<api::OrphanedVolume>>(),
        post("/apps/{app}/volumes/adopt", App(Admin), TeamAudit, Cheap, volumes::adopt, "Restore the volumes of a deleted app")
            .note("Also requires the role admin on the team of both apps.")
            .required_query::<String>("from", "The name or ID of the deleted app, or the ID of its volume or of a removed volume of this app.")
            .query::<String>("type", TYPE)
            .query::<String>("path", PATH)
            .query::<String>("name", NAME)
            .returns::<Vec<api::Volume>>(),
        post("/apps/{app}/volumes/resize", App(Admin), TeamAudit, Cheap, size::resize, "Grow volumes")
            .query::<String>("type", TYPE)
            .query::<String>("path", PATH)
            .query::<String>("name", NAME)
            .takes::<host_api::VolumeResize>()
            .extension(Decoding::SyntaxErrors)
            .returns::<Vec<api::ResizedVolume>>(),
        put("/apps/{app}/volumes/{id}/decommission", App(Admin), TeamAudit, Cheap, volumes::decommission, "Decommission a volume")
            .note("No new job gets the volume.")
            .takes::<api::Volume>()
            .limit(BodyLimit::MEDIUM)
            .returns::<api::Volume>(),
        post("/apps/{app}/volume-moves", ClusterAdmin, TeamAudit, Cheap, moves::start, "Move a volume to another host")
            .note("Volumes that must be on the same host move with it. The move continues without its client.")
            .takes::<api::NewVolumeMove>()
            .returns::<api::VolumeMove>(),
        get("/apps/{app}/volume-moves", ClusterAdmin, Unaudited, Cheap, moves::list, "List the moves of an app's volumes")
            .note("The newest 100, the newest first.")
            .returns::<Vec<api::VolumeMove>>(),
        get("/apps/{app}/volume-moves/{id}", ClusterAdmin, Unaudited, Cheap, moves::get, "Get a move")
            .returns::<api::VolumeMove>(),
        post("/apps/{app}/volume-moves/{id}/cancel", ClusterAdmin, TeamAudit, Cheap, moves::cancel, "Cancel a move")
            .note("The jobs return to the source host. It fails after the switch.")
            .returns::<api::VolumeMove>(),
    ]
}
