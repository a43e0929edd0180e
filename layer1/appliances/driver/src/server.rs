//! Keeps the server in the newest configuration that the cluster wants, and reports how it does.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::{Duration, Instant};

use appliance_api::settings::Values;
use kit_backoff::Backoff;
use kit_diagnostics::with_causes;
use kit_tasks::Tasks;
use sirenia::PeerId;
use tokio::sync::watch;

use crate::engine::{Engine, Following, Leadership, Position, Report};
use crate::volume::Volume;

/// The time between two reports at first, and once the server does what it has to.
const SOON: Duration = Duration::from_millis(50);
const LATER: Duration = Duration::from_secs(1);
/// How long reports come quickly. A replica may be away for days.
const EAGER: Duration = Duration::from_secs(30);
/// An operation that takes longer than this has stopped the server.
const INTERRUPTION: Duration = Duration::from_secs(2);
/// The shortest and the longest pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

/// What the server has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub number: u64,
    /// The generation of the cluster that it belongs to.
    pub generation: u64,
    /// The origin of the cluster's data.
    pub origin: String,
    pub task: Task,
}

/// How the server has to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Stop,
    Lead(Leadership),
    Follow(Following),
    Detach,
}

/// How the server does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The number of the newest order that was carried out.
    pub configuration: u64,
    /// See [`Engine::has_data`].
    pub has_data: bool,
    /// The server's report; `None` if it does not run.
    pub report: Option<Report>,
    /// The replicas that have all that this server had at some moment since the order was carried out.
    pub copies: BTreeSet<PeerId>,
    /// See [`Engine::settings`].
    pub settings: Values,
    /// What prevents the newest order.
    pub problem: Option<String>,
}

/// Carries out the newest order until stopped, and stops the server then.
pub(crate) async fn run<E: Engine>(
    mut engine: E,
    volume: Volume,
    mut orders: watch::Receiver<Option<Order>>,
    conditions: watch::Sender<Condition>,
    stop: Tasks,
) {
    loop {
        let order = orders.borrow_and_update().clone();
        let mut work = Work { engine: &mut engine, volume: &volume, conditions: &conditions };
        tokio::select! {
            () = stop.stopping() => break,
            // The work on the old order is dropped, wherever it is.
            changed = orders.changed() => if changed.is_err() { break },
            () = work.keep(order) => {}
        }
    }
    engine.stop().await;
    conditions.send_modify(|condition| condition.report = None);
}

struct Work<'a, E> {
    engine: &'a mut E,
    volume: &'a Volume,
    conditions: &'a watch::Sender<Condition>,
}

impl<E: Engine> Work<'_, E> {
    /// Carries out an order, again after every failure. Never returns.
    async fn keep(&mut self, order: Option<Order>) {
        let Some(order) = order else { return std::future::pending().await };
        let seed = u64::from(std::process::id());
        let mut pause = Backoff::new(PAUSE.0, PAUSE.1, seed);
        loop {
            let problem = match self.carry_out(&order).await {
                Ok(()) => with_causes(&self.watch(&order, &mut pause).await),
                Err(problem) => problem,
            };
            tracing::warn!(error = %problem, attempts = pause.attempts(), "the database server failed");
            self.conditions.send_modify(|condition| {
                (condition.report, condition.problem) = (None, Some(problem));
            });
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn carry_out(&mut self, order: &Order) -> Result<(), String> {
        self.note(order).map_err(|error| format!("cannot write to the volume: {error}"))?;
        let forget = || self.conditions.send_modify(|condition| condition.report = None);
        let is_following =
            self.conditions.borrow().report.as_ref().is_some_and(|report| report.is_following);
        if matches!(order.task, Task::Follow(_)) && !is_following {
            forget();
        }
        let mut operation = pin!(operate(self.engine, &order.task));
        let done = tokio::select! {
            done = &mut operation => done,
            () = tokio::time::sleep(INTERRUPTION) => {
                forget();
                operation.await
            }
        };
        done.map_err(|error| with_causes(&error))
    }

    fn note(&self, order: &Order) -> std::io::Result<()> {
        // A peer that stops because it refuses the cluster's state must refuse it after a restart too.
        if order.task == Task::Stop && order.generation <= self.volume.generation() {
            return Ok(());
        }
        let is_alone = matches!(&order.task, Task::Lead(leadership) if leadership.sync.is_none());
        self.volume.note_origin(&order.origin)?;
        self.volume.note(order.generation, is_alone)
    }

    /// Reports the state of the server until it fails.
    async fn watch(&mut self, order: &Order, pause: &mut Backoff) -> E::Error {
        if order.task == Task::Stop {
            let has_data = has_data(self.engine, self.volume);
            let stopped =
                Condition { configuration: order.number, has_data, ..Condition::default() };
            self.conditions.send_replace(stopped);
            return std::future::pending().await;
        }
        let (mut baseline, started) = (None, Instant::now());
        loop {
            let report = match self.engine.report().await {
                Ok(report) => report,
                Err(error) => return error,
            };
            let copies = match report.is_answering {
                true => copies(&report, *baseline.get_or_insert(report.position)),
                false => BTreeSet::new(),
            };
            let is_settled = started.elapsed() > EAGER
                || match &order.task {
                    Task::Lead(Leadership { sync: Some(sync), .. }) => {
                        copies.contains(&PeerId::new(sync))
                    }
                    Task::Follow(_) => report.is_following,
                    Task::Lead(_) | Task::Detach | Task::Stop => report.is_answering,
                };
            if report.is_answering {
                pause.reset();
            }
            self.conditions.send_replace(Condition {
                configuration: order.number,
                has_data: report.position > Position(0) || has_data(self.engine, self.volume),
                copies,
                report: Some(report),
                settings: self.engine.settings(),
                problem: None,
            });
            tokio::select! {
                error = self.engine.ended() => return error,
                () = kit_tasks::tick(if is_settled { LATER } else { SOON }) => {}
            }
        }
    }
}

pub(crate) fn has_data(engine: &impl Engine, volume: &Volume) -> bool {
    volume.was_alone() || engine.has_data()
}

pub(crate) async fn operate<E: Engine>(engine: &mut E, task: &Task) -> Result<(), E::Error> {
    match task {
        Task::Stop => {
            engine.stop().await;
            Ok(())
        }
        Task::Lead(leadership) => engine.lead(leadership).await,
        Task::Follow(following) => engine.follow(following).await,
        Task::Detach => engine.detach().await,
    }
}

fn copies(report: &Report, baseline: Position) -> BTreeSet<PeerId> {
    let complete = report.replicas.iter().filter(|(_, position)| *position >= baseline);
    complete.map(|(id, _)| PeerId::new(id)).collect()
}
