//! An app whose release runs, on a real PostgreSQL with a stand-in of the scheduler, and everything that
//! deploys another release.

use std::time::Duration;

use controller::worker;
use controller_api::{
    DeploymentEvent, DeploymentStatus, Event, EventFilter, EventStream, EventType, EventsFrom, Job,
    JobState,
};
pub(crate) use fixture::worker::{LEASE, config};
use kit_tasks::Tasks;

use crate::examples::{demo, release};
use crate::fake_scheduler::FakeScheduler;
use crate::support::{DEADLINE, Server};

/// An app whose release runs, with everything that deploys another one.
pub(crate) struct TestPlatform {
    pub(crate) server: Server,
    pub(crate) scheduler: FakeScheduler,
    pub(crate) tasks: Tasks,
    pub(crate) app: String,
    pub(crate) old: String,
}

impl TestPlatform {
    /// The app's settings are the body of its update; its web processes are so many.
    pub(crate) async fn start(settings: &str, web: u32) -> Self {
        let platform = Self::start_without_worker(settings, web).await;
        worker::start(config(&platform.server), &platform.tasks).await.unwrap();
        platform
    }

    pub(crate) async fn start_without_worker(settings: &str, web: u32) -> Self {
        let server = Server::start().await;
        let tasks = Tasks::root("platform");
        let (app, old) = demo(&server).await;
        assert_eq!(server.post("/apps/demo", settings).await.status, 200);
        assert_eq!(server.post("/apps/demo/deploy", &id_of(&old)).await.status, 200);
        let scheduler = FakeScheduler::start(server.api(), "demo", &tasks);
        let path = format!("/apps/demo/formations/{old}");
        let body = format!(r#"{{"processes":{{"web":{web},"worker":0}}}}"#);
        assert_eq!(server.put(&path, &body).await.status, 200);
        let platform = Self { server, scheduler, tasks, app, old };
        platform.wait_until_settled(&platform.old).await;
        platform
    }

    pub(crate) async fn wait_until_settled(&self, release: &str) {
        let path = format!("/apps/demo/formations/{release}?expand=true");
        let settled = async {
            while self.server.get(&path).await.json().get("pending_scale_request").is_some() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(DEADLINE, settled).await.expect("settled in time");
    }

    /// An app whose web jobs keep data.
    pub(crate) async fn start_with_data(web: u32) -> Self {
        let platform = Self::start("{}", 0).await;
        let release = platform.release_with_data().await;
        assert_eq!(platform.server.post("/apps/demo/deploy", &id_of(&release)).await.status, 200);
        let path = format!("/apps/demo/formations/{release}");
        let body = format!(r#"{{"processes":{{"web":{web}}}}}"#);
        assert_eq!(platform.server.put(&path, &body).await.status, 200);
        platform.wait_until_settled(&release).await;
        platform
    }

    pub(crate) async fn release_with_data(&self) -> String {
        let old = self.server.get(&format!("/releases/{}", self.old)).await.json();
        let body = serde_json::json!({
            "app_id": self.app,
            "artifacts": old["artifacts"],
            "processes": { "web": { "args": ["web"], "volumes": [{ "path": "/data", "per_job": true }] } },
        });
        self.server.post("/releases", &body.to_string()).await.field("id")
    }

    pub(crate) async fn new_release(&self, types: &[&str]) -> String {
        release(&self.server, &self.app, types).await
    }

    pub(crate) async fn events(&self) -> EventStream {
        let filter = EventFilter::of_app("demo");
        self.server.api().stream_events(&filter, EventsFrom::Now).await.unwrap()
    }

    pub(crate) async fn deploy(&self, release: &str) -> String {
        let made = self.server.post("/apps/demo/deploy", &id_of(release)).await;
        assert_eq!(made.field("status"), "pending", "{made:?}");
        made.field("id")
    }

    pub(crate) async fn current(&self) -> String {
        self.server.get("/apps/demo/release").await.field("id")
    }

    pub(crate) async fn counts(&self, release: &str) -> serde_json::Value {
        self.server.get(&format!("/apps/demo/formations/{release}")).await.json()["processes"]
            .clone()
    }

    pub(crate) async fn stop(self) {
        self.tasks.shutdown(DEADLINE).await;
        self.server.stop().await;
    }
}

pub(crate) fn id_of(release: &str) -> String {
    format!(r#"{{"id":"{release}"}}"#)
}

/// All events up to the deployment's last one.
pub(crate) async fn until_finished(events: &mut EventStream) -> (Vec<Event>, DeploymentEvent) {
    let mut seen = Vec::new();
    loop {
        let event = tokio::time::timeout(DEADLINE, events.next_event()).await.unwrap();
        let event = event.unwrap().unwrap();
        seen.push(event.clone());
        if event.object_type != Some(EventType::Deployment) {
            continue;
        }
        let recorded: DeploymentEvent = event.data_as().unwrap();
        match recorded.status {
            Some(DeploymentStatus::Pending) => {}
            Some(DeploymentStatus::Complete | DeploymentStatus::Failed) => return (seen, recorded),
            status @ (Some(DeploymentStatus::Running) | None) => panic!("{status:?}"),
        }
    }
}

/// A deployment's error without the job's lifetime, which it includes if the mock scheduler took a second or more.
pub(crate) fn without_lifetime(error: &str) -> &str {
    match error.strip_suffix(" s").and_then(|rest| rest.rsplit_once(" after ")) {
        Some((cause, seconds)) if seconds.parse::<u32>().is_ok() => cause,
        Some(_) | None => error,
    }
}

/// `+` for each job of the new release that came up, `-` for each of the old one that went down.
pub(crate) fn ups_and_downs(events: &[Event], new: &str) -> String {
    let jobs = events.iter().filter(|event| event.object_type == Some(EventType::Job));
    let sign = |job: Job| {
        let is_new = job.release.as_ref().is_some_and(|id| id.as_str() == new);
        match (is_new, job.state) {
            (true, Some(JobState::Up)) => Some('+'),
            (false, Some(JobState::Down)) => Some('-'),
            _ => None,
        }
    };
    jobs.filter_map(|event| sign(event.data_as().unwrap())).collect()
}
