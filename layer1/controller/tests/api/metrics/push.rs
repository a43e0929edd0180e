//! Two controllers push to a fake OTLP receiver.

use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use controller_api::MetricsPush;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::cluster::{Cluster, ODD_TYPE, eventually};
use crate::support::{config, serve};

const SECRET: &str = "the-secret-key";
const REQUESTS: &str = "flynn_http_requests_total";

struct Receiver {
    bodies: Vec<String>,
    response: (StatusCode, &'static str),
}

struct Fixture {
    cluster: Cluster,
    receiver: Arc<Mutex<Receiver>>,
    url: String,
    state: MetricsPush,
}

impl Fixture {
    async fn start() -> Self {
        let cluster = Cluster::start(false).await;
        cluster.report();
        let receiver = Receiver { bodies: Vec::new(), response: (StatusCode::OK, "{}") };
        let receiver = Arc::new(Mutex::new(receiver));
        let shared = receiver.clone();
        let receive = async move |headers: HeaderMap, body: String| {
            if headers["api-key"] != SECRET || headers["content-type"] != "application/json" {
                return (StatusCode::FORBIDDEN, "");
            }
            let mut receiver = shared.lock();
            receiver.bodies.push(body);
            receiver.response
        };
        let addr = serve(&cluster.tasks, Router::new().route("/v1/metrics", post(receive))).await;
        let mut second = config(&cluster.server.database);
        second.discoverd = Some(cluster.discoverd.clone());
        controller::start(second, &cluster.tasks).await.unwrap();
        let url = format!("http://{addr}/v1/metrics?token={SECRET}");
        Self { cluster, receiver, url, state: MetricsPush::default() }
    }

    /// Sets the push, and returns its first requests. Later ones are due only when the test says so.
    async fn set(&mut self, temporality: &str) -> Vec<Value> {
        let settings = json!({"url": self.url, "headers": {"api-key": SECRET}, "temporality": temporality, "interval_seconds": 600});
        let response = self.cluster.server.put("/metrics/push", &settings.to_string()).await;
        assert!(!response.body.contains(SECRET), "{response:?}");
        self.state = serde_json::from_value(response.json()).unwrap();
        self.wait_for_push().await
    }

    /// The requests of a push after this many more successful requests to `shop`.
    async fn push_after(&mut self, requests: i64) -> Vec<Value> {
        let counts = &mut self.cluster.current["routes"][0]["requests"];
        for field in ["by_class", "by_latency"] {
            counts[field][1] = (counts[field][1].as_i64().unwrap() + requests).into();
        }
        self.cluster.report();
        self.cluster.server.sql("UPDATE metrics_push SET due_at = now()").await;
        self.wait_for_push().await
    }

    async fn wait_for_push(&mut self) -> Vec<Value> {
        let (api, before) = (self.cluster.server.api(), self.state.clone());
        self.state = eventually(async || {
            let state = api.metrics_push().await.unwrap().filter(|state| *state != before);
            state.ok_or_else(|| format!("no push after {before:?}"))
        })
        .await;
        let bodies = std::mem::take(&mut self.receiver.lock().bodies);
        assert!(bodies.iter().all(|body| body.len() < 500_000));
        bodies.iter().map(|body| serde_json::from_str(body).unwrap()).collect()
    }
}

fn metrics(request: &Value) -> &[Value] {
    request["resourceMetrics"][0]["scopeMetrics"][0]["metrics"].as_array().unwrap()
}

/// The data of a metric in the only request, and its point with these attribute values. Null if there is none.
fn find(requests: &[Value], name: &str, kind: &str, values: &[&str]) -> (Value, Value) {
    assert_eq!(requests.len(), 1);
    let Some(metric) = metrics(&requests[0]).iter().find(|metric| metric["name"] == name) else {
        return (Value::Null, Value::Null);
    };
    let point = metric[kind]["dataPoints"].as_array().unwrap().iter().find(|point| {
        let attributes = point["attributes"].as_array().unwrap().iter();
        attributes.map(|it| it["value"]["stringValue"].as_str().unwrap()).eq(values.iter().copied())
    });
    (metric[kind].clone(), point.cloned().unwrap_or_default())
}

fn successes(requests: &[Value]) -> Value {
    find(requests, REQUESTS, "sum", &["shop", "shop.example.com", "2xx"]).1
}

#[tokio::test]
async fn one_controller_pushes_each_increase_once() {
    let mut fixture = Fixture::start().await;
    let (server, url) = (&fixture.cluster.server, fixture.url.as_str());
    for (settings, cause) in [
        (json!({"url": url}), "is not allowed"),
        (json!({"url": format!("ftp://127.0.0.1/{SECRET}")}), "https or http"),
        (json!({"url": "http://127.0.0.1:1"}), "/v1/metrics"),
        (json!({"url": url, "interval_seconds": 9}), "from 10 to 600"),
        (json!({"url": url, "temporality": "total"}), "cumulative"),
        (json!({"url": url, "headers": {"key": format!("{SECRET}\n")}}), "control characters"),
        (json!({"url": url, "ca": "x"}), "https"),
        (json!({"url": url, "header": {}}), "unknown field"),
    ] {
        let refused = server.put("/metrics/push", &settings.to_string()).await;
        assert!(refused.status == 400 && refused.body.contains(cause), "{refused:?}");
        assert!(!refused.body.contains(SECRET), "{refused:?}");
    }
    assert_eq!(server.api().metrics_push().await.unwrap(), None);
    server.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;

    let first = fixture.set("delta").await;
    assert_eq!(fixture.state.last_error, None);
    let (_, memory) = find(&first, "flynn_process_memory_bytes", "gauge", &["shop", ODD_TYPE]);
    assert_eq!((&memory["asDouble"], successes(&first)), (&json!(2000.0), Value::Null));

    let second = fixture.push_after(7).await;
    let (sum, point) = find(&second, REQUESTS, "sum", &["shop", "shop.example.com", "2xx"]);
    assert_eq!((&sum["aggregationTemporality"], &sum["isMonotonic"]), (&json!(1), &json!(true)));
    assert_eq!(
        (&point["asDouble"], &point["startTimeUnixNano"]),
        (&json!(7.0), &memory["timeUnixNano"])
    );
    let name = "flynn_http_request_duration_seconds";
    let (_, histogram) = find(&second, name, "histogram", &["shop", "shop.example.com"]);
    assert_eq!((&histogram["count"], &histogram["bucketCounts"][1]), (&json!("7"), &json!("7")));
    let length = |field: &str| histogram[field].as_array().unwrap().len();
    assert_eq!(length("bucketCounts"), length("explicitBounds") + 1);

    // The push after a failure covers both intervals.
    fixture.receiver.lock().response = (StatusCode::SERVICE_UNAVAILABLE, "");
    fixture.push_after(5).await;
    assert!(
        fixture.state.failures == 1 && fixture.state.last_error.as_ref().unwrap().contains("503")
    );
    fixture.receiver.lock().response =
        (StatusCode::OK, r#"{"partialSuccess": {"rejectedDataPoints": "2"}}"#);
    let both = successes(&fixture.push_after(6).await);
    assert_eq!(
        (&both["asDouble"], &both["startTimeUnixNano"]),
        (&json!(11.0), &point["timeUnixNano"])
    );
    assert!(fixture.state.last_error.as_ref().unwrap().contains("rejected 2 of"));
    // Points that are rejected as bad data are not sent again.
    fixture.receiver.lock().response = (StatusCode::BAD_REQUEST, "");
    fixture.push_after(3).await;
    assert!(fixture.state.last_error.as_ref().unwrap().contains("400"));
    fixture.receiver.lock().response = (StatusCode::OK, "");
    assert_eq!(successes(&fixture.push_after(4).await)["asDouble"], 4.0);
    assert_eq!(
        successes(&fixture.push_after(-100).await),
        Value::Null,
        "a reset is not an increase"
    );
    assert_eq!(fixture.state.failures, 0);

    // A third controller had the last round, and has died.
    fixture
        .cluster
        .server
        .sql("UPDATE metrics_push SET round = DEFAULT, claimed_until = now()")
        .await;
    assert_eq!(successes(&fixture.push_after(9).await), Value::Null);

    fixture.set("cumulative").await;
    let start = successes(&fixture.push_after(1).await)["startTimeUnixNano"].clone();
    let (sum, point) =
        find(&fixture.push_after(2).await, REQUESTS, "sum", &["shop", "shop.example.com", "2xx"]);
    assert_eq!((&sum["aggregationTemporality"], &point["asDouble"]), (&json!(2), &json!(3.0)));
    assert_eq!(point["startTimeUnixNano"], start);

    let processes = fixture.cluster.current["processes"].as_array_mut().unwrap();
    for number in 0..1000 {
        processes.push(processes[0].clone());
        processes.last_mut().unwrap()["process_type"] = format!("type{number}").into();
    }
    let batches = fixture.push_after(0).await;
    let data = batches
        .iter()
        .flat_map(metrics)
        .flat_map(|it| ["gauge", "sum", "histogram"].map(|kind| &it[kind]));
    let points: usize = data.filter_map(|it| it["dataPoints"].as_array()).map(Vec::len).sum();
    assert!(batches.len() > 1 && points > 3000 && points as u64 == fixture.state.points);
    fixture.receiver.lock().response = (StatusCode::BAD_REQUEST, "");
    assert!(fixture.push_after(0).await.len() > 1, "a rejected request blocks the others");

    let server = &fixture.cluster.server;
    assert!(!server.get("/metrics/push").await.body.contains(SECRET));
    let audit = server.get("/audit").await.body;
    assert!(audit.contains("PUT /metrics/push") && !audit.contains(SECRET), "{audit}");
    server.api().remove_metrics_push().await.unwrap();
    assert_eq!(server.delete("/metrics/push").await.status, 404);
    fixture.cluster.stop().await;
}
