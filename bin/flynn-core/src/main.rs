//! Runs the components whose restart interrupts something: discoverd, the overlay, the router and
//! the databases. The components are libraries.

mod component;
mod discoverd;
#[cfg(test)]
mod limits;
mod time_slice;

use anyhow::bail;
use clap::Parser as _;
use kit_tasks::{Running, Tasks};

#[global_allocator]
static ALLOCATOR: kit_allocator::CachingAllocator = kit_allocator::CachingAllocator;

fn main() -> anyhow::Result<()> {
    kit_nss::disable_modules();
    let command = component::Arguments::parse();
    kit_diagnostics::start_logging();
    // Both settings must precede the first thread.
    if !command.is_latency_critical() {
        kit_allocator::limit_arenas();
    } else if let Err(error) = time_slice::shorten() {
        tracing::info!(%error, "cannot get a shorter time slice from the scheduler");
    }
    run(command)
}

/// Runs a component on one thread, because its work is short and mostly waits for disk and network.
/// With several threads, registrations in discoverd are slower. The router has additional threads for requests.
#[tokio::main(worker_threads = 1)]
async fn run(command: component::Arguments) -> anyhow::Result<()> {
    kit_tls::install_provider();
    let (tasks, grace) = (Tasks::root("flynn-core"), command.grace());
    tasks.spawn_until_stop("trim memory", kit_allocator::keep_trimming());
    let ended = match component::start(command, &tasks).await {
        Ok(Some(running)) => run_until_stopped(&running).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    tasks.shutdown(grace).await;
    ended
}

/// Waits for a signal. Returns an error if the component stops by itself, so that the program is
/// restarted.
async fn run_until_stopped(running: &Running) -> anyhow::Result<()> {
    tokio::select! {
        asked = kit_tasks::terminate_signal() => asked?,
        () = running.tasks.stopping() => bail!("the component stopped and must be restarted"),
    }
    tracing::info!("received a signal, stopping");
    Ok(())
}
