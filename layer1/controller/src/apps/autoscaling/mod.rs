//! Scaling policies of process types. The worker evaluates them, and `changes` carries its decisions out.

pub(crate) mod changes;

use std::time::Duration;

use autoscaler::Policy;
use axum::extract::Path;
use controller_api::{
    App, AppScaling, Autoscale, Nanoseconds, ProcessScaling, ProcessType, ScalingPolicy,
};
use kit_http::Json;

use crate::apps::process_types;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::scaling::Process;

const MAX_POLICIES: usize = 50;
/// How long routers still hold requests after a process type has stopped sleeping for good, so that its jobs can start.
const HOLD_AFTER_WAKE: Duration = Duration::from_secs(120);

/// `GET /apps/A/scaling`
pub(crate) async fn get(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<AppScaling>> {
    let client = controller.client().await?;
    let app = store::apps::find_id(&client, &app).await?;
    let found = store::scaling::processes(&client, Some(&app)).await?;
    let processes = found.iter().filter(|it| !it.policy.is_empty()).map(Process::summary).collect();
    Ok(Json(AppScaling { processes, decisions: store::scaling::decisions(&client, &app).await? }))
}

/// `PUT /apps/A/scaling/:type`
pub(crate) async fn put(
    controller: Controller,
    Path((app, name)): Path<(String, String)>,
    JsonBody(policy): JsonBody<ScalingPolicy>,
) -> Result<Json<ProcessScaling>> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let app = store::apps::lock(&change, &id).await?;
    check(&change, &app, &name, &policy).await?;
    store::scaling::set_policy(&change, &id, &name, &policy).await?;
    let text = format!("Scaling policy of {name}: {}", describe(&policy));
    store::activity::notice(&mut change, &id, &text).await?;
    if policy.sleep_after.is_none() {
        changes::wake(
            &mut change,
            &id,
            Some(std::slice::from_ref(&name)),
            "sleeping was turned off",
        )
        .await?;
    }
    let stored = store::scaling::processes(change.tx(), Some(&id)).await?;
    let stored = stored.iter().find(|it| it.name == name).ok_or(Error::NotFound)?.summary();
    store::scaling::delete_unused(&change, &id).await?;
    audit::note("policy", describe(&policy));
    change.commit().await?;
    Ok(Json(stored))
}

pub(crate) async fn check(
    change: &Change<'_>,
    app: &App,
    name: &str,
    policy: &ScalingPolicy,
) -> Result<()> {
    if app.is_system() {
        let text =
            format!("cannot set a scaling policy for {}: it is part of the platform", app.name);
        return Err(Error::invalid(text));
    }
    rules(policy).check().map_err(|error| Error::field(error.field, error.problem))?;
    let stored = store::scaling::processes(change.tx(), Some(&store::apps::id(app)?)).await?;
    let is_new = stored.iter().all(|it| it.name != name);
    // The policy of a process type that the release no longer has can still be removed.
    if policy.is_empty() && !is_new {
        return Ok(());
    }
    if is_new && stored.len() >= MAX_POLICIES {
        let text =
            format!("an app can have at most {MAX_POLICIES} scaling policies: remove one first");
        return Err(Error::invalid(text));
    }
    let release = match &app.release {
        Some(id) => store::releases::find_any(change.tx(), id.as_str()).await?,
        None => controller_api::Release::default(),
    };
    let definition = release.processes.get(name).filter(|_| process_types::is_long_running(name));
    let definition =
        definition.ok_or_else(|| process_types::unknown("process type", name, &release))?;
    if uses_requests(policy) && definition.services().next().is_none() {
        return Err(Error::invalid(format!(
            "{name} has no port, so it gets no requests: it cannot sleep, and can be autoscaled only by CPU"
        )));
    }
    let Some(autoscale) = policy.autoscale else { return Ok(()) };
    if let Some(obstacle) = autoscaling_obstacle(definition) {
        return Err(Error::invalid(format!("cannot autoscale {name}: {obstacle}")));
    }
    let before = store::desired::of_app(change.tx(), app).await?.0.processes;
    let after = [(name.to_owned(), autoscale.max)].into();
    super::volumes::second_job::check_scale(change.tx(), app, &release, &before, &after).await
}

fn uses_requests(policy: &ScalingPolicy) -> bool {
    policy.sleep_after.is_some() || policy.autoscale.is_some_and(|it| it.requests.is_some())
}

fn autoscaling_obstacle(definition: &ProcessType) -> Option<&'static str> {
    if definition.omni {
        return Some("it runs on every host");
    }
    definition.volumes.iter().any(controller_api::VolumeReq::is_undecided).then_some(
        "each new job would get an empty volume of its own. Share the volume with `flynn volume add TYPE:PATH`, or choose \
         one for each job with `flynn volume add --per-job TYPE:PATH`",
    )
}

fn rules(policy: &ScalingPolicy) -> Policy {
    let autoscale =
        |Autoscale { min, max, requests, cpu }| autoscaler::Autoscale { min, max, requests, cpu };
    Policy {
        sleep_after: policy.sleep_after.map(Nanoseconds::duration),
        autoscale: policy.autoscale.map(autoscale),
    }
}

fn describe(policy: &ScalingPolicy) -> String {
    let sleep = |time: Nanoseconds| {
        format!("sleep after {}", controller_api::format_duration(time.duration()))
    };
    let parts = [policy.autoscale.map(|it| it.to_string()), policy.sleep_after.map(sleep)];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    if parts.is_empty() { "none".to_owned() } else { parts.join("; ") }
}

impl Process {
    /// The policy without the parts that the current release and routes do not allow.
    pub(crate) fn effective_policy(&self) -> Policy {
        let Policy { sleep_after, autoscale } = rules(&self.policy);
        let can_scale =
            self.definition.as_ref().is_some_and(|it| autoscaling_obstacle(it).is_none());
        Policy {
            sleep_after: sleep_after.filter(|_| !self.routed.is_empty() && !self.has_port_route),
            autoscale: autoscale.filter(|_| can_scale),
        }
    }

    /// The services whose requests routers should hold. They are held while it is awake too, so that no router has to
    /// learn in time that it went to sleep.
    pub(crate) fn services_to_hold(&self) -> &[String] {
        let state = &self.state;
        if state.is_deploying {
            // The count of the old release falls to zero.
            &self.held
        } else if state.count == 0 {
            &[]
        } else if self.effective_policy().sleep_after.is_some() {
            &self.routed
        } else if state.is_sleeping || state.awake_for < HOLD_AFTER_WAKE {
            &self.held
        } else {
            &[]
        }
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.state.is_sleeping && self.state.count > 0
    }

    fn summary(&self) -> ProcessScaling {
        ProcessScaling {
            process_type: self.name.clone(),
            policy: self.policy,
            count: self.state.count,
            sleeping: self.is_asleep(),
            warnings: if self.policy.is_empty() { Vec::new() } else { self.warnings() },
        }
    }

    fn warnings(&self) -> Vec<String> {
        let Self { name, policy, state, .. } = self;
        let Some(definition) = &self.definition else {
            return vec![format!("the current release has no process type {name}")];
        };
        let mut warnings = Vec::new();
        if state.count == 0 && !state.is_deploying {
            warnings.push(format!(
                "{name} is scaled to 0, which pauses its policy: start it with `flynn scale {name}=1`"
            ));
        }
        if uses_requests(policy) && self.routed.is_empty() {
            warnings.push(format!(
                "no route points to {name}, so its requests are unknown: it neither sleeps nor scales by requests"
            ));
        }
        if policy.sleep_after.is_some() && self.has_port_route {
            warnings.push(format!(
                "{name} does not sleep, because its TCP or UDP route could not wake it"
            ));
        }
        let obstacle = policy.autoscale.and_then(|_| autoscaling_obstacle(definition));
        warnings.extend(obstacle.map(|obstacle| format!("{name} is not autoscaled: {obstacle}")));
        warnings
    }
}
