//! Stored, single and live events, as callers with different roles see them.

use controller_api::{BasicUser, Event, EventFilter, EventStream, EventType, EventsFrom};
use kit_ids::ResourceId;
use serde_json::json;

use crate::engines::add_provider;
use crate::platform::id_of;
use crate::support::{DEADLINE, Server};
use crate::users::{On, User};

/// Gives an app two releases, a resource and a route, each with a secret.
async fn plant_secrets(server: &Server, app: &str) {
    for _ in 0..2 {
        let release = json!({"app_id": app, "env": {"KEY": "secret-env"}}).to_string();
        let release = server.post("/releases", &release).await.field("id");
        assert_eq!(server.put(&format!("/apps/{app}/release"), &id_of(&release)).await.status, 200);
    }
    let resource = json!({"external_id": app, "env": {"URL": "secret-url"}, "apps": [app]});
    let path = format!("/providers/fake/resources/{}", ResourceId::random());
    assert_eq!(server.put(&path, &resource.to_string()).await.status, 200);
    let user = BasicUser { digest: "ab".repeat(32), ..BasicUser::new("ann", "", [7; 16]) };
    let route =
        json!({"type": "http", "domain": app, "service": "web", "settings": {"users": [user]}});
    assert_eq!(server.post(&format!("/apps/{app}/routes"), &route.to_string()).await.status, 200);
}

/// The events up to the next one of this type.
async fn until(stream: &mut EventStream, kind: EventType) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    while events.last().is_none_or(|event| event.object_type != Some(kind)) {
        let next = tokio::time::timeout(DEADLINE, stream.next_event()).await;
        events.push(next.unwrap().unwrap().unwrap());
    }
    events
}

/// Whether the events have the variables of releases and of resources. None has a password digest.
fn secrets(events: &[Event]) -> [bool; 2] {
    let text = serde_json::to_string(events).unwrap();
    assert!(["KEY", "URL", "ann"].iter().all(|name| text.contains(name)), "{text}");
    assert!(!text.contains(&"ab".repeat(32)), "{text}");
    ["secret-env", "secret-url"].map(|secret| text.contains(secret))
}

async fn open(user: &User, filter: &EventFilter, from: EventsFrom) -> EventStream {
    user.api().stream_events(filter, from).await.unwrap()
}

#[tokio::test]
async fn events_are_filtered_and_redacted_by_the_role_on_their_app() {
    let (server, tasks) = (Server::start().await, kit_tasks::Tasks::root("provider"));
    let provider = axum::Router::new().route("/db", axum::routing::delete(async || ()));
    let url = format!("http://{}/db", crate::support::serve(&tasks, provider).await);
    let viewer = server.user("viewer", "viewer", On::Team("red")).await;
    let deployer = server.user("deployer", "deployer", On::Team("red")).await;
    let all = EventFilter::default();
    let mut live = open(&viewer, &all, EventsFrom::Now).await;
    add_provider(&server, "fake", &url, &[]).await;
    let (shop, bank) =
        (server.team_app("red", "shop").await, server.team_app("blue", "bank").await);
    plant_secrets(&server, &shop).await;
    plant_secrets(&server, &bank).await;

    let mut stored = viewer.api().events(&all, None).await.unwrap();
    stored.reverse();
    assert!(stored.iter().all(|event| event.app.as_ref().unwrap().as_str() == shop), "{stored:?}");
    assert_eq!(secrets(&stored), [false, false]);
    assert_eq!(secrets(&deployer.api().events(&all, None).await.unwrap()), [true, true]);
    assert_eq!(until(&mut live, EventType::Route).await, stored);
    let newest = &stored[stored.len() - 1..];
    assert_eq!(viewer.api().events(&all, Some(1)).await.unwrap(), newest);
    assert_eq!(
        until(&mut open(&viewer, &all, EventsFrom::Last(1)).await, EventType::Route).await,
        newest
    );
    let missing = viewer.get("/events/99999").await.line();
    for event in server.api().events(&all, None).await.unwrap() {
        match stored.iter().find(|shown| shown.id == event.id) {
            Some(shown) => assert_eq!(&viewer.api().event(event.id).await.unwrap(), shown),
            None => assert_eq!(viewer.get(&format!("/events/{}", event.id)).await.line(), missing),
        }
    }
    let hidden = viewer.get("/events?app_id=bank").await;
    assert_eq!(
        (hidden.status, hidden.line()),
        (404, viewer.get("/events?app_id=none").await.line())
    );

    // The open stream follows apps that move, and the deletion of an app reaches its admin.
    for (app, team) in [("shop", "blue"), ("bank", "red")] {
        let moved =
            server.put(&format!("/apps/{app}/team"), &json!({"team": team}).to_string()).await;
        assert_eq!(moved.status, 200, "{moved:?}");
    }
    server.post("/apps/shop/meta", r#"{"meta":{"a":"b"}}"#).await;
    let admin = server.user("admin", "admin", On::App("bank")).await;
    let mut own = open(&admin, &EventFilter::of_app("bank"), EventsFrom::Now).await;
    assert_eq!(admin.delete("/apps/bank").await.status, 200);
    let deletion = until(&mut own, EventType::AppDeletion).await.pop().unwrap();
    assert_eq!(admin.api().events(&all, Some(1)).await.unwrap(), std::slice::from_ref(&deletion));
    assert_eq!(secrets(&[deletion]), [true, true]);
    let rest = until(&mut live, EventType::AppDeletion).await;
    assert!(rest.iter().all(|event| event.app.as_ref().unwrap().as_str() == bank), "{rest:?}");
    assert_eq!(secrets(&rest), [false, false]);
    tasks.shutdown(DEADLINE).await;
    server.stop().await;
}
