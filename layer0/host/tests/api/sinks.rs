//! Tests log sinks with a mock log aggregator.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::get;
use discoverd_api::{Event, Instance};
use futures_util::{StreamExt as _, stream};
use host_api::{DiscoverdConfig, EventKind};
use kit_http::sse;
use kit_syslog::{FrameCodec, Message, StructuredData, rfc3339};
use kit_tasks::Tasks;
use serde_json::json;
use tokio_util::codec::FramedRead;

use crate::mock_host::{Machine, Running, TIMEOUT, kinds_until};

const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

/// A mock log aggregator, which can lose its memory.
#[derive(Clone, Debug)]
struct Aggregator {
    taken: Arc<Mutex<Vec<Message>>>,
    /// The URL of a mock discoverd that lists it.
    discoverd: String,
}

impl Aggregator {
    async fn start(tasks: &Tasks) -> Self {
        let taken: Arc<Mutex<Vec<Message>>> = Arc::default();
        let of_cursors = taken.clone();
        let cursors = move || async move {
            let taken = of_cursors.lock().unwrap();
            let seq = |message: &Message| {
                message.structured_data.as_ref().and_then(StructuredData::flynn_seq)
            };
            kit_http::Json(match taken.last() {
                Some(last) => {
                    json!({"host1": {"time": rfc3339(&last.timestamp), "seq": seq(last)}})
                }
                None => json!({}),
            })
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let router = Router::new().route("/cursors", get(cursors));
        let http = kit_http::serve(tasks, listener, router).unwrap().addr();
        let lines = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = lines.local_addr().unwrap();
        let (node, of_lines) = (tasks.clone(), taken.clone());
        tasks.spawn_until_stop("lines", async move {
            while let Ok((stream, _)) = lines.accept().await {
                let taken = of_lines.clone();
                node.spawn_until_stop("host", async move {
                    let mut frames = FramedRead::new(stream, FrameCodec::stream());
                    while let Some(Ok(frame)) = frames.next().await {
                        taken.lock().unwrap().push(Message::parse(&frame).unwrap());
                    }
                });
            }
        });
        let instance = Instance::new("tcp", &addr.to_string());
        let instance = instance.with_meta("http_port", &http.port().to_string());
        Self { taken, discoverd: discoverd(tasks, instance).await }
    }

    fn texts(&self) -> Vec<String> {
        let text = |message: &Message| String::from_utf8_lossy(&message.msg).into_owned();
        self.taken.lock().unwrap().iter().map(text).collect()
    }

    async fn has(&self, want: &[&str]) {
        let there = async {
            while self.texts() != want {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(TIMEOUT, there).await;
        assert!(waited.is_ok(), "{:?} instead of {want:?}", self.texts());
    }
}

/// Serves a mock discoverd with one aggregator, and returns its URL.
async fn discoverd(tasks: &Tasks, aggregator: Instance) -> String {
    let service = "logaggregator";
    let up = Event::about(service, discoverd_api::EventKind::Up, aggregator);
    let watch = move || async move {
        let events = [up, Event::current(service)].map(|event| sse::Event::json(&event));
        sse::response(stream::iter(events).chain(stream::pending()))
    };
    let router = Router::new().route("/services/logaggregator", get(watch));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    format!("http://{}", kit_http::serve(tasks, listener, router).unwrap().addr())
}

/// Runs a job of the app that prints this text, and waits for its clean-up.
async fn print(machine: &Machine, host: &Running, id: &str, text: &str) {
    let mut job = machine.job(id, &["say", text, "exit", "0"]).await;
    job.metadata.insert("flynn-controller.app".to_owned(), APP.to_owned());
    job.metadata.insert("flynn-controller.type".to_owned(), "web".to_owned());
    let mut events = host.client.events(Some(&job.id)).await.unwrap();
    host.client.add_job(&job).await.unwrap();
    kinds_until(&mut events, EventKind::Cleanup).await;
}

#[tokio::test]
async fn an_aggregator_gets_every_line_once_in_spite_of_restarts() {
    let tasks = Tasks::root("test");
    let aggregator = Aggregator::start(&tasks).await;
    let machine = Machine::new();
    let host = machine.start().await;
    print(&machine, &host, "host1-a", "before\nthe sink\n").await;
    let config = DiscoverdConfig { url: aggregator.discoverd.clone(), ..Default::default() };
    host.client.configure_discoverd(&config).await.unwrap();
    aggregator.has(&["before", "the sink"]).await;
    print(&machine, &host, "host1-b", "second").await;
    // The job's end event comes after its lines are sent, which may arrive later.
    aggregator.has(&["before", "the sink", "second"]).await;
    let first = aggregator.taken.lock().unwrap()[0].clone();
    assert_eq!((first.app_name.as_str(), first.proc_id.as_str()), (APP, "web.host1-a"));
    assert_eq!((first.hostname.as_str(), first.msg_id.as_str()), ("host1", "ID1"));
    host.stop().await;
    // The next daemon continues after the aggregator's last line.
    let host = machine.start().await;
    print(&machine, &host, "host1-c", "third\n").await;
    aggregator.has(&["before", "the sink", "second", "third"]).await;
    host.stop().await;
    // After a loss of its memory, the aggregator gets all lines again.
    aggregator.taken.lock().unwrap().clear();
    let host = machine.start().await;
    aggregator.has(&["before", "the sink", "second", "third"]).await;
    host.stop().await;
    tasks.stop();
}
