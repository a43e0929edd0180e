//! Apps and their events.

use controller_api as api;
use controller_api::Role::{Admin, Deployer, Viewer};

use super::row::{Cheap, Row, TeamAudit, Unaudited, delete, get, post};
use crate::apps;
use crate::apps::events;
use crate::identity::auth::Rule::{App, Authenticated};
use crate::request::Decoding;
use crate::request::body_limit::BodyLimit;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        get("/apps", Authenticated, Unaudited, Cheap, apps::list, "List apps")
            .filtered()
            .returns::<Vec<api::App>>(),
        post("/apps", Authenticated, TeamAudit, Cheap, apps::create, "Create an app")
            .checks(Admin, "the team")
            .takes::<api::App>()
            .limit(BodyLimit::LARGE)
            .returns::<api::App>(),
        get("/apps/{app}", App(Viewer), Unaudited, Cheap, apps::get, "Get an app").returns::<api::App>(),
        post("/apps/{app}", App(Deployer), TeamAudit, Cheap, apps::update, "Change an app's settings")
            .takes::<api::AppUpdate>()
            .limit(BodyLimit::LARGE)
            .returns::<api::App>(),
        delete("/apps/{app}", App(Admin), TeamAudit, Cheap, apps::deletion::delete, "Delete an app")
            .note("Also deletes its jobs, routes, and the releases and resources that no other app uses."),
        get("/apps/{app}/info", App(Viewer), Unaudited, Cheap, apps::info::get, "Summarize an app")
            .returns::<api::AppInfo>(),
        get("/apps/{app}/status", App(Viewer), Unaudited, Cheap, apps::status::get, "Get an app's state and problems")
            .returns::<api::AppStatus>(),
        get("/app-statuses", Authenticated, Unaudited, Cheap, apps::status::list, "List the states of apps")
            .note("Failed and degraded apps come first; otherwise they are sorted by name.")
            .filtered()
            .query::<String>("search", "A part of the name of the app or its team.")
            .query::<bool>("system", "List the platform's apps instead of the users'.")
            .query::<i64>("offset", "The number of apps to skip.")
            .query::<i64>("count", "The maximum number of apps.")
            .returns::<api::AppStatusList>(),
        post("/apps/{app}/meta", App(Deployer), TeamAudit, Cheap, apps::update_meta, "Replace an app's metadata")
            .takes::<api::AppUpdate>()
            .limit(BodyLimit::LARGE)
            .returns::<api::App>(),
        post("/apps/{app}/rename", App(Admin), TeamAudit, Cheap, apps::rename::rename, "Rename an app")
            .takes::<api::NewName>()
            .extension(Decoding::IgnoreNulls)
            .returns::<api::AppRename>(),
        get("/apps/{app}/consents", App(Viewer), Unaudited, Cheap, apps::consent::list, "List an app's consents")
            .returns::<Vec<api::Consent>>(),
        post("/apps/{app}/consents", App(Deployer), TeamAudit, Cheap, apps::consent::add, "Accept a risk")
            .note("A refusal names the risk and the subject in `detail.consent`. Some risks need the role admin.")
            .takes::<api::NewConsent>()
            .returns::<api::Consent>(),
        delete("/apps/{app}/consents/{risk}", App(Deployer), TeamAudit, Cheap, apps::consent::remove, "Remove the consents to a risk")
            .returns::<Vec<api::Consent>>(),
        get("/events", Authenticated, Unaudited, Cheap, events::list_or_stream, "List or stream events")
            .note("Returns a list, newest first, if `Accept` is exactly `application/json`.")
            .filtered()
            .query::<String>("app_id", "The name or ID of an app.")
            .query::<String>("object_types", "Types of events, separated by commas.")
            .query::<String>("object_id", "Only the events of this object.")
            .query::<i64>("before_id", "List only older events.")
            .query::<i64>("since_id", "List only newer events.")
            .query::<i64>("count", "The maximum number of stored events.")
            .query::<bool>("past", "Begin the stream with stored events.")
            .header::<i64>("Last-Event-Id", "Resume the stream after this event.")
            .returns::<Vec<api::Event>>()
            .streams::<api::Event>(),
        get("/events/{id}", Authenticated, Unaudited, Cheap, events::get, "Get an event")
            .checks(Viewer, "the event's app")
            .returns::<api::Event>(),
    ]
}
