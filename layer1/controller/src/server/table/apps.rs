//! Apps and their events.

use controller_api::Role::{Admin, Deployer, Viewer};
use controller_api::{AppState, EventType, ProblemKind, Strategy};

use super::Topic;
use super::row::{Row, delete, get, post};
use super::schema::{Schema, object, one_of};
use crate::apps;
use crate::apps::events;
use crate::identity::auth::Rule::{App, Authenticated};
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    Topic { name: "Apps", rows: rows(), schemas: schemas() }
}

fn rows() -> Vec<Row> {
    vec![
        get("/apps", Authenticated, apps::list, "List apps").filtered().returns("[App]"),
        post("/apps", Authenticated, apps::create, "Create an app")
            .checks(Admin, "the team")
            .takes("App")
            .limit(BodyLimit::LARGE)
            .returns("App"),
        get("/apps/{app}", App(Viewer), apps::get, "Get an app").returns("App"),
        post("/apps/{app}", App(Deployer), apps::update, "Change an app's settings")
            .takes("AppUpdate")
            .limit(BodyLimit::LARGE)
            .returns("App"),
        delete("/apps/{app}", App(Admin), apps::deletion::delete, "Delete an app").note(
            "Also deletes its jobs, routes, and the releases and resources that no other app uses.",
        ),
        get("/apps/{app}/info", App(Viewer), apps::info::get, "Summarize an app")
            .returns("AppInfo"),
        get(
            "/apps/{app}/status",
            App(Viewer),
            apps::status::get,
            "Get an app's state and problems",
        )
        .returns("AppStatus"),
        get("/app-statuses", Authenticated, apps::status::list, "List the states of apps")
            .note("Failed and degraded apps come first; otherwise they are sorted by name.")
            .filtered()
            .query("search", "string", "A part of the name of the app or its team.")
            .query("system", "boolean", "List the platform's apps instead of the users'.")
            .query("offset", "integer", "The number of apps to skip.")
            .query("count", "integer", "The maximum number of apps.")
            .returns("AppStatusList"),
        post("/apps/{app}/meta", App(Deployer), apps::update_meta, "Replace an app's metadata")
            .takes("AppUpdate")
            .limit(BodyLimit::LARGE)
            .returns("App"),
        post("/apps/{app}/rename", App(Admin), apps::rename::rename, "Rename an app")
            .takes("NewName")
            .returns("AppRename"),
        get("/events", Authenticated, events::list_or_stream, "List or stream events")
            .note("Returns a list, newest first, if `Accept` is exactly `application/json`.")
            .filtered()
            .query("app_id", "string", "The name or ID of an app.")
            .query("object_types", "string", "Types of events, separated by commas.")
            .query("object_id", "string", "Only the events of this object.")
            .query("before_id", "integer", "List only older events.")
            .query("since_id", "integer", "List only newer events.")
            .query("count", "integer", "The maximum number of stored events.")
            .query("past", "boolean", "Begin the stream with stored events.")
            .header("Last-Event-Id", "integer", "Resume the stream after this event.")
            .returns("[Event]")
            .streams("Event"),
        get("/events/{id}", Authenticated, events::get, "Get an event")
            .checks(Viewer, "the event's app")
            .returns("Event"),
    ]
}

fn schemas() -> Vec<Schema> {
    vec![
        object(
            "App",
            "An application.",
            &[
                ("id", "uuid", ""),
                ("name", "string", "Unique in the cluster. Generated if omitted."),
                ("team", "string", "Absent for the team `default`."),
                ("meta", "{string}", ""),
                ("strategy", "Strategy", ""),
                ("release", "uuid", "The current release."),
                ("deploy_timeout", "integer", "Seconds that one step of a deployment may take."),
                ("former_names", "[string]", "Names before renames, which stay reserved."),
                ("created_at", "time", ""),
                ("updated_at", "time", ""),
            ],
        ),
        object(
            "AppUpdate",
            "Changes of an app. Omitted fields stay as they are.",
            &[
                ("meta", "{string}?", "Replaces all metadata."),
                ("strategy", "Strategy", ""),
                ("deploy_timeout", "integer", ""),
            ],
        ),
        one_of("Strategy", "How a deployment replaces jobs.", Strategy::ALL),
        object("NewName", "A request to rename an app.", &[("name!", "string", "")]),
        object(
            "AppRename",
            "The result of a rename.",
            &[
                ("app!", "App", ""),
                ("old_name!", "string", ""),
                ("added_routes!", "[RouteSummary]", "The routes of the new default domain."),
                ("kept_routes!", "[RouteSummary]", ""),
                ("services!", "[string]", "The app's services, which keep their names."),
                ("warnings!", "[string]", ""),
            ],
        ),
        object(
            "AppInfo",
            "A summary of an app.",
            &[
                ("app!", "App", ""),
                ("release!", "Release?", "Without variables and process types."),
                ("processes!", "{ProcessSummary}", ""),
                ("resources!", "[ResourceSummary]", ""),
                ("routes!", "[RouteSummary]", ""),
                ("volumes!", "[Volume]", ""),
                ("maintenance!", "boolean", ""),
                ("dependent_routes!", "[DependentRoute]", ""),
            ],
        ),
        object(
            "AppStatusList",
            "One page of apps.",
            &[
                ("apps!", "[AppStatus]", ""),
                ("total!", "count", "The apps on all pages."),
                ("troubled!", "count", "The failed and degraded apps on all pages."),
            ],
        ),
        object(
            "AppStatus",
            "An app's state and problems.",
            &[
                ("app!", "App", ""),
                ("state!", "AppState", ""),
                ("problems!", "[AppProblem]", "The most urgent first."),
                ("jobs!", "ProcessSummary", "The sum of all process types."),
                ("release_number!", "integer", "0 without a release."),
                ("release_description!", "string", ""),
                ("deployed_at!", "time?", "When the current release was last deployed."),
                ("routes!", "[RouteSummary]", ""),
            ],
        ),
        one_of("AppState", "An app's condition.", AppState::ALL),
        object(
            "AppProblem",
            "Something that is wrong with an app.",
            &[
                ("kind!", "ProblemKind", ""),
                ("subject!", "string", "A process type, build, release, domain or alert."),
                ("cause!", "string", ""),
            ],
        ),
        one_of("ProblemKind", "What is wrong with an app.", ProblemKind::ALL),
        object(
            "ProcessSummary",
            "The jobs of a process type.",
            &[("desired!", "count", ""), ("up!", "count", "")],
        ),
        object(
            "ResourceSummary",
            "A resource of an app.",
            &[
                ("id!", "uuid?", ""),
                ("provider!", "string", "The provider's name."),
                ("shared_with!", "[string]", "Other apps that it is attached to."),
                ("referenced_by!", "[string]", "Other apps whose variables contain its URL."),
            ],
        ),
        object(
            "RouteSummary",
            "A route without its settings.",
            &[
                ("type!", "RouteType", ""),
                ("domain!", "string", ""),
                ("path!", "string", ""),
                ("port!", "integer", ""),
                ("has_certificate!", "boolean", ""),
                ("redirect_to!", "string?", ""),
            ],
        ),
        object(
            "DependentRoute",
            "Another app's route that depends on this app.",
            &[("app!", "string", ""), ("route!", "RouteSummary", "")],
        ),
        object(
            "Event",
            "A change of an object.",
            &[
                ("id", "integer", "Increases with every event."),
                ("app", "uuid", ""),
                ("object_type", "EventType", ""),
                ("object_id", "string", ""),
                ("data!", "any", "The object after the change."),
                ("created_at", "time", ""),
            ],
        ),
        one_of("EventType", "What an event is about.", EventType::ALL),
    ]
}
