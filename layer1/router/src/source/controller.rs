//! Routes from the controller. The event stream is opened before the list is read, so that no change is
//! missed. A route that cannot be parsed is skipped and logged.

use std::time::Duration;

use controller_api::{
    AppState, Client, Event, EventFilter, EventType, EventsFrom, Job, JobState, ProblemKind,
};
use kit_http::{ClientError, Request};
use router_api::Route;
use serde_json::Value;
use tokio::sync::mpsc;

use super::{Expectation, Following, LostJob, RouteSource, RouteUpdate, SourceError};

/// Time limit for reading the whole list.
const LIST: Duration = Duration::from_secs(60);

/// A job that runs out of memory after this many restarts is in a crash loop.
const LOOP_RESTARTS: i32 = 2;

#[derive(Clone, Debug)]
pub struct ControllerRoutes {
    client: Client,
}

impl ControllerRoutes {
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    async fn stream(&self, updates: &mpsc::Sender<RouteUpdate>) -> Result<(), SourceError> {
        let filter = EventFilter::default().types(&[EventType::Route, EventType::RouteDeletion]);
        let stream = self.client.stream_events(&filter, EventsFrom::Now).await;
        let mut stream = stream.map_err(|error| SourceError::new("route stream", error))?;
        let listed = self.list().await?;
        let all = RouteUpdate::All(listed.into_iter().filter_map(read).collect());
        if updates.send(all).await.is_err() {
            return Ok(());
        }
        while let Some(event) = stream.next_event().await {
            let event = event.map_err(|error| SourceError::new("route stream", error))?;
            if let Some(update) = update(event)
                && updates.send(update).await.is_err()
            {
                return Ok(());
            }
        }
        Err(SourceError::ended("the controller closed the route stream"))
    }
}

impl ControllerRoutes {
    /// Parsed one by one, so that an invalid route affects no other.
    async fn list(&self) -> Result<Vec<Value>, SourceError> {
        let listed = async {
            let first = self.client.http().send(Request::get("/routes")).await?.json().await;
            self.client.reread_if_too_large("/routes", first).await
        };
        let what = "list of routes";
        match tokio::time::timeout(LIST, listed).await {
            Ok(listed) => listed.map_err(|error| SourceError::new(what, error)),
            Err(late) => Err(SourceError::new(what, late)),
        }
    }
}

impl ControllerRoutes {
    /// The ID of the route's app is tried first, because it is still valid after a rename.
    async fn find_job(&self, lost: &LostJob) -> Result<Option<Job>, ClientError> {
        for app in [&lost.route_app, &lost.app] {
            if app.is_empty() {
                continue;
            }
            match self.client.job(app, &lost.id).await {
                Err(error) if error.is_not_found() => {}
                found => return found.map(Some),
            }
        }
        Ok(None)
    }

    async fn is_replaced(&self, lost: &LostJob) -> Result<bool, ClientError> {
        let Some(job) = self.find_job(lost).await? else { return Ok(false) };
        let Some(app) = &job.app else { return Ok(false) };
        // The count is zero in the middle of a deployment. It is read before and after the status, in case one begins
        // or ends between the queries.
        let was_desired = self.is_desired(app.as_str(), &job.process_type).await?;
        let status = self.client.app_status(app.as_str()).await?;
        if status.state == AppState::Deploying {
            return Ok(true);
        }
        let has_problem = |kind: ProblemKind| {
            status.problems.iter().any(|it| it.kind == kind && it.subject == job.process_type)
        };
        let is_failing = has_problem(ProblemKind::CrashLoop)
            || (has_problem(ProblemKind::OutOfMemory) && job.restarts >= Some(LOOP_RESTARTS))
            || (job.state == Some(JobState::Up) && job.unhealthy_reason().is_some());
        if is_failing {
            return Ok(false);
        }
        Ok(was_desired || self.is_desired(app.as_str(), &job.process_type).await?)
    }

    async fn is_desired(&self, app: &str, process_type: &str) -> Result<bool, ClientError> {
        let formations = self.client.formations(app).await?;
        let mut counts =
            formations.iter().filter_map(|it| it.processes.as_ref()?.get(process_type));
        Ok(counts.any(|count| *count > 0))
    }
}

impl RouteSource for ControllerRoutes {
    fn follow(&self, updates: mpsc::Sender<RouteUpdate>) -> Following<'_> {
        Box::pin(async move { self.stream(&updates).await })
    }

    fn expects_replacement(&self, job: LostJob) -> Expectation<'_> {
        Box::pin(async move {
            match self.is_replaced(&job).await {
                // The app has been deleted.
                Err(error) if error.is_not_found() => Ok(false),
                result => result.map_err(|error| SourceError::new("status of the app", error)),
            }
        })
    }
}

fn read(value: Value) -> Option<Route> {
    let id = value.get("id").cloned();
    serde_json::from_value(value)
        .inspect_err(|error| tracing::warn!(?id, %error, "skipping an unreadable route"))
        .ok()
}

fn update(event: Event) -> Option<RouteUpdate> {
    let set = event.object_type == Some(EventType::Route);
    let deleted = event.object_type == Some(EventType::RouteDeletion);
    if set {
        return read(event.data).map(|route| RouteUpdate::Set(Box::new(route)));
    }
    let id = deleted.then(|| event.object_id.parse().ok()).flatten()?;
    Some(RouteUpdate::Remove(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_events_become_updates() {
        let id = "0f0e0d0c-1111-4222-8333-abcdefabcdef";
        let event = |kind: &str| -> Event {
            serde_json::from_str(&format!(
                r#"{{"id":106,"object_type":"{kind}","object_id":"{id}","data":{{"id":"{id}","path":"/","type":"http","domain":"www.example.com","leader":false,"sticky":true,"service":"demo-web","created_at":"2026-11-21T04:45:00Z","parent_ref":"controller/apps/{id}","updated_at":"2026-11-21T04:45:00Z","drain_backends":true}},"created_at":"2026-11-21T04:45:00Z"}}"#
            ))
            .unwrap()
        };
        let Some(RouteUpdate::Set(route)) = update(event("route")) else { panic!("no set") };
        assert_eq!((route.domain.as_str(), route.sticky), ("www.example.com", true));
        assert_eq!(update(event("route_deletion")), Some(RouteUpdate::Remove(id.parse().unwrap())));
        assert_eq!(update(event("app")), None);
        let bad = Event { data: Value::Null, ..event("route") };
        assert_eq!(update(bad), None);
    }
}
