//! Releases, their artifacts, and deployments.

use controller_api::Role::{Deployer, Viewer};
use controller_api::{ArtifactType, DeploymentStatus};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::apps::releases::{self, deletion, promotion};
use crate::apps::{artifacts, deployments};
use crate::identity::auth::Rule::{App, Authenticated, Build};
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Releases", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/releases", Authenticated, releases::list, "List releases")
            .filtered()
            .returns("[Release]"),
        post("/releases", Authenticated, releases::create, "Create a release")
            .checks(Deployer, "the release's app")
            .takes("Release")
            .limit(BodyLimit::LARGE)
            .returns("Release"),
        get("/releases/{id}", Authenticated, releases::get, "Get a release")
            .checks(Viewer, "the release's app")
            .returns("Release"),
        get("/apps/{app}/releases", App(Viewer), releases::list_of_app, "List an app's releases")
            .query("served", "boolean", "Only releases that have run successfully.")
            .returns("[Release]"),
        get("/apps/{app}/releases/{id}", App(Viewer), releases::get_of_app, "Get an app's release")
            .note("Takes an ID, or a number such as `v3`.")
            .returns("Release"),
        delete("/apps/{app}/releases/{id}", App(Deployer), deletion::delete, "Delete a release"),
        get("/apps/{app}/release", Authenticated, releases::current, "Get the current release")
            .checks(Viewer, "the app")
            .note("Deployers also get the artifacts of the platform's database apps.")
            .returns("Release"),
        put("/apps/{app}/release", App(Deployer), releases::set_current, "Set the current release")
            .note("Does not start or stop jobs.")
            .takes("ReleaseReference")
            .limit(BodyLimit::LARGE)
            .returns("Release"),
        post(
            "/apps/{app}/gc",
            App(Deployer),
            deletion::collect,
            "Queue the deletion of old releases",
        ),
        post("/apps/{app}/deploy", App(Deployer), deployments::create, "Deploy a release")
            .takes("NewDeployment")
            .limit(BodyLimit::LARGE)
            .returns("Deployment"),
        post(
            "/apps/{app}/promote",
            App(Deployer),
            promotion::promote,
            "Deploy another app's build",
        )
        .note("Requires the role on both apps.")
        .takes("Promotion")
        .streams("PromotionEvent"),
        get("/apps/{app}/deployments", App(Viewer), deployments::list_of_app, "List deployments")
            .returns("[Deployment]"),
        get("/deployments/{id}", Authenticated, deployments::get, "Get a deployment")
            .checks(Viewer, "the deployment's app")
            .returns("Deployment"),
        get("/artifacts", Authenticated, artifacts::list, "List artifacts")
            .filtered()
            .returns("[Artifact]"),
        post("/artifacts", Build, artifacts::create, "Create an artifact")
            .checks(controller_api::Role::ClusterAdmin, "")
            .query("app", "string", "The name or ID of the app that may use it.")
            .takes("Artifact")
            .limit(BodyLimit::LARGE)
            .returns("Artifact"),
        get("/artifacts/{id}", Authenticated, artifacts::get, "Get an artifact")
            .checks(Viewer, "an app that has the artifact")
            .returns("Artifact"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "Release",
            "A build with its configuration. It never changes.",
            &[
                ("id", "uuid", ""),
                ("app_id", "uuid", ""),
                ("number", "integer", "Counts the app's releases from 1."),
                ("artifacts", "[uuid]", "The bottom one first."),
                ("artifact", "uuid", "Deprecated: the first of `artifacts`."),
                ("env", "{string}", "The values are empty for viewers."),
                ("meta", "{string}", ""),
                ("processes", "{ProcessType}", ""),
                ("author", "string", ""),
                ("description", "string", "How it differs from the release before."),
                ("created_at", "time", ""),
            ],
        ),
        object(
            "ProcessType",
            "How to run a kind of job.",
            &[
                ("args", "[string]", "The command; the image's entry point if empty."),
                ("env", "{string}", "Added to the release's variables."),
                ("ports", "[Port]", ""),
                ("volumes", "[VolumeRequest]", ""),
                ("resources", "{Limit}", "By name, such as `memory` and `cpu`."),
                ("service", "string", "A job is up once it is registered in this service."),
                ("register", "boolean", "The process registers its services itself."),
                ("stop_timeout", "integer", "Nanoseconds from SIGTERM to SIGKILL."),
                ("omni", "boolean", "The count is per host."),
                ("resurrect", "boolean", "The host restarts the job after a reboot."),
                ("host_network", "boolean", ""),
                ("host_pid_namespace", "boolean", ""),
                ("writeable_cgroups", "boolean", ""),
                ("mounts", "[Mount]", ""),
                ("profiles", "[string]", ""),
                ("linux_capabilities", "[string]", ""),
                ("allowed_devices", "[Device]", ""),
                ("entrypoint", "[string]", "Deprecated: the start of `args`."),
                ("cmd", "[string]", "Deprecated: the end of `args`."),
                ("data", "boolean", "Deprecated: a volume at `/data`."),
            ],
        ),
        object(
            "Port",
            "A port that a process listens on.",
            &[
                ("port", "count", "0 lets the host choose."),
                ("proto", "string", "`tcp` or `udp`."),
                ("service", "Service", ""),
            ],
        ),
        object(
            "Service",
            "The registration of a port in service discovery.",
            &[("name", "string", ""), ("create", "boolean", ""), ("check", "HealthCheck", "")],
        ),
        object(
            "HealthCheck",
            "Decides when a job receives requests.",
            &[
                ("type", "string", "`tcp`, `http`, `https` or `command`."),
                ("path", "string", ""),
                ("host", "string", ""),
                ("status", "count", "The expected HTTP status."),
                ("match", "string", "Text that the response must contain."),
                ("command", "[string]", ""),
                ("interval", "integer", "Nanoseconds."),
                ("timeout", "integer", "Nanoseconds."),
                ("start_timeout", "integer", "Nanoseconds."),
                ("threshold", "count", "Consecutive results that change the status."),
                ("kill_down", "boolean", ""),
            ],
        ),
        object(
            "VolumeRequest",
            "A volume that each job gets.",
            &[
                ("path", "string", ""),
                ("size", "integer", "Bytes; 0 for no limit."),
                ("delete_on_stop", "boolean", ""),
            ],
        ),
        object(
            "Limit",
            "The reservation and the limit of a resource.",
            &[("request", "integer?", ""), ("limit", "integer?", "")],
        ),
        object(
            "Mount",
            "A mount from the host.",
            &[
                ("location", "string", "The path in the job."),
                ("target", "string", "The path on the host."),
                ("writeable", "boolean", ""),
                ("device", "string", ""),
                ("data", "string", ""),
                ("flags", "count", ""),
            ],
        ),
        object(
            "Device",
            "A device rule.",
            &[
                ("type", "count", "99 for a character device, 98 for a block device."),
                ("path", "string", ""),
                ("permissions", "string", ""),
                ("major", "integer", ""),
                ("minor", "integer", ""),
                ("file_mode", "count", ""),
                ("uid", "count", ""),
                ("gid", "count", ""),
                ("allow", "boolean", ""),
            ],
        ),
        object(
            "ReleaseReference",
            "Names a release of the app.",
            &[("id!", "string", "Its ID or number.")],
        ),
        object(
            "NewDeployment",
            "A request to deploy a release.",
            &[
                ("id!", "string", "The release's ID or number."),
                ("base", "string", "Fail unless this is the current release; empty for none."),
                ("processes", "{count}", "Counts for an app without running jobs."),
            ],
        ),
        object(
            "Deployment",
            "The replacement of an app's jobs.",
            &[
                ("id", "uuid", ""),
                ("app", "uuid", ""),
                ("old_release", "uuid", ""),
                ("new_release", "uuid", ""),
                ("strategy", "Strategy", ""),
                ("status", "DeploymentStatus", ""),
                ("processes", "{count}", "The counts to reach."),
                ("tags", "{{string}}", ""),
                ("deploy_timeout", "integer", ""),
                ("deploy_batch_size", "integer", ""),
                ("restart", "Restart", ""),
                ("created_at", "time", ""),
                ("finished_at", "time", ""),
                ("requests", "DeploymentRequests", "Absent unless they were counted exactly."),
            ],
        ),
        object(
            "DeploymentRequests",
            "The HTTP requests that the app received during a deployment.",
            &[
                ("total", "integer", ""),
                ("failed", "integer", "Responses with status 5xx."),
                (
                    "incomplete",
                    "integer",
                    "Other requests that hung, were abandoned or were cut off.",
                ),
            ],
        ),
        one_of("DeploymentStatus", "The state of a deployment.", DeploymentStatus::ALL),
        object(
            "Promotion",
            "A request to deploy another app's build.",
            &[
                ("from!", "string", "The name or ID of the app that has the build."),
                ("release", "string", "An ID or number; its current release by default."),
            ],
        ),
        object(
            "PromotionEvent",
            "A step of a promotion.",
            &[
                ("event!", "'release'|'command'|'warning'|'output'|'deployment'", ""),
                ("data", "Release|Deployment|string", ""),
            ],
        ),
        object(
            "Artifact",
            "An image.",
            &[
                ("id", "uuid", ""),
                ("type", "ArtifactType", ""),
                ("uri", "string", "The location of the manifest."),
                ("meta", "{string}", ""),
                ("manifest", "any", "Fetched from `uri` if omitted."),
                ("hashes", "{string}", "Digests of the manifest by algorithm."),
                ("size", "integer", "The length of the manifest in bytes."),
                ("layer_url_template", "string", "The URL of layers, with `{id}`."),
                ("created_at", "time", ""),
            ],
        ),
        one_of("ArtifactType", "Only `flynn` can be run.", ArtifactType::ALL),
    ]
}
