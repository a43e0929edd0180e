//! What is over is forgotten in time; what an app needs is kept, however old it is.

use std::collections::BTreeSet;

use kit_tasks::Tasks;

use crate::examples::{demo, release};
use crate::resources::{count, until};
use crate::support::{DEADLINE, Server, config};
use crate::volumes::record;

/// Makes everything that is stored two months old.
const AGE: &str = "DO $$ DECLARE col record; BEGIN \
     FOR col IN SELECT table_name, column_name FROM information_schema.columns \
       WHERE table_schema = 'public' AND data_type = 'timestamp with time zone' LOOP \
       EXECUTE format('UPDATE %I SET %I = %I - interval ''60 days''', \
         col.table_name, col.column_name, col.column_name); \
     END LOOP; END $$";

fn job(number: u8, app: &str, release: &str, state: &str) -> (String, String) {
    let uuid = format!("0f0e0d0c-1111-4222-8333-abcdefabcd{number:02x}");
    let body =
        format!(r#"{{"uuid":"{uuid}","app":"{app}","release":"{release}","state":"{state}"}}"#);
    (uuid, body)
}

#[tokio::test]
async fn what_is_over_goes_and_what_runs_stays() {
    let server = Server::start().await;
    let (app, first) = demo(&server).await;
    let second = release(&server, &app, &["web"]).await;
    let (up, body) = job(1, &app, &first, "up");
    server.put("/apps/demo/jobs/x", &body).await;
    let (down, body) = job(2, &app, &first, "down");
    server.put("/apps/demo/jobs/x", &body).await;
    for id in [&first, &second, &first] {
        server.post("/apps/demo/deploy", &format!(r#"{{"id":"{id}"}}"#)).await;
    }
    for count in [1, 2] {
        let body = format!(r#"{{"processes":{{"web":{count}}}}}"#);
        server.put(&format!("/apps/demo/formations/{first}"), &body).await;
    }
    // An app that is gone, with a password in its release.
    let gone = server.post("/apps", r#"{"name":"gone"}"#).await.field("id");
    release(&server, &gone, &["web"]).await;
    assert_eq!(server.delete("/apps/gone").await.status, 200);
    server.sql(AGE).await;
    let fresh = server.post("/apps", r#"{"name":"fresh"}"#).await.field("id");

    let next = Tasks::root("next");
    controller::start(config(&server.database), &next).await.unwrap();
    until("the deleted release is forgotten", async || count(&server, "releases").await == 2).await;
    for (path, status) in [
        (format!("/apps/demo/jobs/{up}"), 200),
        (format!("/apps/demo/jobs/{down}"), 404),
        (format!("/releases/{first}"), 200),
        (format!("/releases/{second}"), 200),
    ] {
        assert_eq!(server.get(&path).await.status, status, "{path}");
    }
    let scaled = server.get(&format!("/apps/demo/formations/{first}")).await;
    assert_eq!(scaled.json()["processes"]["web"], 2);
    // The latest deployment of each release, the latest request of the formation.
    assert_eq!(count(&server, "deployments").await, 2);
    assert_eq!(count(&server, "scale_requests").await, 1);
    let events = server.api().events(&controller_api::EventFilter::default(), None).await.unwrap();
    let about: Vec<_> = events.iter().map(|event| event.object_id.as_str()).collect();
    assert_eq!(about, [fresh.as_str(), up.as_str()]);
    // A stream that resumes after an event that is gone goes on with the next one there is.
    let from = controller_api::EventsFrom::After(1);
    let filter = controller_api::EventFilter::default();
    let mut stream = server.api().stream_events(&filter, from).await.unwrap();
    let next_event = tokio::time::timeout(DEADLINE, stream.next_event()).await.unwrap();
    assert_eq!(next_event.unwrap().unwrap().object_id, up);
    next.shutdown(DEADLINE).await;
    server.stop().await;
}

#[tokio::test]
async fn deleted_apps_and_volumes_that_no_longer_exist_are_purged() {
    let server = Server::start().await;
    let (app, first) = demo(&server).await;
    for (number, process_type) in [(1, "web"), (2, "destroyed"), (3, "temporary"), (4, "abandoned")]
    {
        record(&server, (&app, &first), number, process_type).await;
    }
    // The host of the last one is gone, so the scheduler never destroys it.
    for (number, name) in [(5, "destroyed"), (6, "kept"), (7, "lost")] {
        let app = server.post("/apps", &format!(r#"{{"name":"{name}"}}"#)).await.field("id");
        let release = release(&server, &app, &["web"]).await;
        server.post(&format!("/apps/{name}/deploy"), &format!(r#"{{"id":"{release}"}}"#)).await;
        server
            .put(&format!("/apps/{name}/formations/{release}"), r#"{"processes":{"web":1}}"#)
            .await;
        record(&server, (&app, &release), number, name).await;
        server.api().delete_app(name).await.unwrap();
    }
    let changes = "UPDATE volumes SET state = 'destroyed' WHERE job_type = 'destroyed'; \
         UPDATE volumes SET delete_on_stop = true WHERE job_type = 'temporary'; \
         UPDATE volumes SET decommissioned_at = now() WHERE job_type = 'abandoned'; \
         UPDATE volumes SET kept_until = now() + interval '61 days' WHERE job_type = 'kept'";
    server.sql(changes).await;
    server.sql(AGE).await;

    let next = Tasks::root("next");
    controller::start(config(&server.database), &next).await.unwrap();
    until("the deleted apps are purged", async || count(&server, "apps").await == 2).await;
    let left = server.api().volumes().await.unwrap().into_iter().map(|volume| volume.job_type);
    assert_eq!(BTreeSet::from_iter(left), ["abandoned", "kept", "web"].map(String::from).into());
    assert_eq!(count(&server, "releases").await, 2);
    next.shutdown(DEADLINE).await;
    server.stop().await;
}
