//! One platform shared by all non-destructive tests, which saves a bootstrap for each.
//!
//! The first test starts it in a long-lived thread, because a host's init process dies with the thread that started it.
//! Tests run concurrently and in any order, each with its own apps and home directory. After a failure the platform is
//! discarded: the tests that are using it finish, and the next test starts a new one.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use anyhow::Context as _;
use harness::hosts::{Host, Hosts};

use crate::node::{Node, in_network, propagate_failure};
use crate::platform::Platform;
use crate::slots::{Demand, Slot};

static SHARED: Mutex<Option<Arc<Shared>>> = Mutex::new(None);

/// Runs `test` on a platform that other tests use at the same time. It must change only its own apps.
pub fn on_shared_platform(test: impl AsyncFnOnce(Platform) -> anyhow::Result<()> + Send) {
    run(Demand::Shared, test);
}

/// [`on_shared_platform`] while no other test uses that platform, for tests that change or inspect system apps, teams
/// or the host.
pub fn on_locked_platform(test: impl AsyncFnOnce(Platform) -> anyhow::Result<()> + Send) {
    run(Demand::Locked, test);
}

/// [`on_shared_platform`] while no other test runs, for tests that measure latency or saturate the CPUs.
pub fn alone_on_shared_platform(test: impl AsyncFnOnce(Platform) -> anyhow::Result<()> + Send) {
    crate::slots::wait_until_idle();
    run(Demand::Exclusive, test);
}

fn run(demand: Demand, test: impl AsyncFnOnce(Platform) -> anyhow::Result<()> + Send) {
    let _slot = Slot::acquire(demand);
    let current = || SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    let start = || Arc::new(Shared::start().expect("a platform"));
    let shared = current().get_or_insert_with(start).clone();
    let handle = shared.handle.clone();
    let run = || {
        let id = handle.host.id.clone();
        in_network(&id, async { test(handle.platform()?).await })
    };
    let outcome = std::thread::scope(|scope| scope.spawn(run).join());
    if !matches!(outcome, Ok(Ok(()))) {
        // A failed test may have left the platform in any state.
        current().take_if(|current| Arc::ptr_eq(current, &shared));
    }
    Arc::into_inner(shared).into_iter().for_each(Shared::end);
    propagate_failure(outcome);
}

/// A platform and the thread that owns it.
struct Shared {
    handle: Handle,
    /// Dropping it stops the platform.
    stop: SyncSender<()>,
    owner: JoinHandle<anyhow::Result<()>>,
}

/// The parts from which each test builds its [`Platform`].
#[derive(Clone)]
struct Handle {
    host: Arc<Host>,
    bootstrap_output: String,
}

impl Shared {
    fn start() -> anyhow::Result<Self> {
        let (stop, stopped) = sync_channel(1);
        let (ready, handles) = sync_channel(1);
        let owner = std::thread::spawn(move || run_platform(&ready, &stopped));
        match handles.recv() {
            Ok(handle) => Ok(Self { handle, stop, owner }),
            Err(_never_sent) => {
                let ended = owner.join().map_err(|_panic| anyhow::anyhow!("a panic"))?;
                Err(ended.err().context("it ended")?)
            }
        }
    }

    /// Stops the platform and waits until it has exited.
    fn end(self) {
        drop((self.handle, self.stop));
        drop(self.owner.join());
    }
}

/// Bootstraps a platform and runs it until the stop channel closes.
fn run_platform(ready: &SyncSender<Handle>, stopped: &Receiver<()>) -> anyhow::Result<()> {
    static STARTED: Mutex<u8> = Mutex::new(0);
    let number = {
        let mut started = STARTED.lock().unwrap_or_else(PoisonError::into_inner);
        *started += 1;
        *started
    };
    let id = format!("shared{number}");
    let host = Hosts::in_sandbox()?.add(&id)?;
    in_network(&id, async {
        let mut node = Node::on(Arc::new(host))?;
        node.boot().await?;
        let platform = Platform::bootstrap(node).await?;
        let Platform { node, bootstrap_output, .. } = &platform;
        let handle = Handle { host: node.host.clone(), bootstrap_output: bootstrap_output.clone() };
        ready.send(handle).context("the test is gone")?;
        while stopped.recv().is_ok() {}
        Ok(())
    })
}

impl Handle {
    fn platform(self) -> anyhow::Result<Platform> {
        static HOMES: AtomicUsize = AtomicUsize::new(0);
        let home = self.host.dir.join(format!("home{}", HOMES.fetch_add(1, Ordering::Relaxed)));
        std::fs::create_dir(&home)?;
        let node = Node::on(self.host)?;
        let platform = Platform { node, bootstrap_output: self.bootstrap_output, home };
        platform.add_cluster()?;
        Ok(platform)
    }
}
