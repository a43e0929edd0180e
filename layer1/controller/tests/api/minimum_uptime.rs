//! Which deployments complete without the minimum uptime.

use std::time::Duration;

use controller::worker;
use controller_api::{DeploymentEvent, EventType};
use serde_json::{Value, json};

use crate::platform::{TestPlatform, config, until_finished};
use crate::support::DEADLINE;

/// Deploys a web process with this program and service, from a slug whose web type is static or not. Returns whether
/// the deployment completes in time, although the minimum uptime never ends.
async fn completes(is_static: bool, program: &str, service: Value, within: Duration) -> bool {
    let platform = TestPlatform::start_without_worker("{}", 1).await;
    let server = &platform.server;
    let never = worker::Config { min_uptime: DEADLINE * 10, ..config(server) };
    worker::start(never, &platform.tasks).await.unwrap();
    let old = server.get(&format!("/releases/{}", platform.old)).await.json();
    let image = format!("/artifacts/{}", old["artifacts"][0].as_str().unwrap());
    let image = server.get(&image).await.json();
    let slug = json!({"type": "flynn", "uri": "http://h/slug.json", "manifest": image["manifest"],
        "layer_url_template": image["layer_url_template"],
        "meta": {"slugbuilder.static_types": if is_static { "web" } else { "docs-web" }}});
    let slug = server.post("/artifacts", &slug.to_string()).await.field("id");
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    let web = json!({"args": [program, "start", "web"], "ports": [port]});
    let body = json!({"app_id": platform.app, "artifacts": [slug], "processes": {"web": web}});
    let release = server.post("/releases", &body.to_string()).await.field("id");
    let path = format!("/deployments/{}", platform.deploy(&release).await);
    let complete = async {
        while server.get(&path).await.field("status") != "complete" {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let is_complete = tokio::time::timeout(within, complete).await.is_ok();
    platform.stop().await;
    is_complete
}

fn service(name: &str, check: &str) -> Value {
    json!({"name": name, "check": {"type": check}})
}

#[tokio::test]
async fn http_checks_and_static_sites_skip_it() {
    assert!(completes(false, "/other", service("demo-web", "http"), DEADLINE).await);
    assert!(completes(true, "/runner/init", service("demo-web", "tcp"), DEADLINE).await);
}

#[tokio::test]
async fn it_applies_to_everything_else() {
    for (is_static, program, service) in [
        (false, "/runner/init", service("demo-web", "tcp")),
        (true, "/other", service("demo-web", "tcp")),
        (false, "/other", service("", "http")),
    ] {
        let case = format!("{is_static} {program} {service}");
        assert!(!completes(is_static, program, service, Duration::from_secs(2)).await, "{case}");
    }
}

#[tokio::test]
async fn jobs_with_a_service_are_reported_once_as_serving() {
    for (name, expected) in [("demo-web", 1), ("", 0)] {
        let platform = TestPlatform::start_without_worker("{}", 2).await;
        let server = &platform.server;
        // A worker whose lease has expired starts the task again, and repeats the report.
        let (min_uptime, lease) = (Duration::from_secs(3), DEADLINE);
        let slow = worker::Config { min_uptime, lease, ..config(server) };
        worker::start(slow, &platform.tasks).await.unwrap();
        let old = server.get(&format!("/releases/{}", platform.old)).await.json();
        let port = json!({"port": 8080, "proto": "tcp", "service": service(name, "tcp")});
        let body = json!({"app_id": platform.app, "artifacts": old["artifacts"],
            "processes": {"web": {"args": ["/other"], "ports": [port]}}});
        let release = server.post("/releases", &body.to_string()).await.field("id");
        let mut events = platform.events().await;
        platform.deploy(&release).await;
        let (seen, _) = until_finished(&mut events).await;
        let reports = seen.iter().filter(|event| {
            event.object_type == Some(EventType::Deployment)
                && event.data_as::<DeploymentEvent>().unwrap().is_serving()
        });
        assert_eq!(reports.count(), expected, "{seen:?}");
        platform.stop().await;
    }
}
