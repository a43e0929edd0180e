//! The binary for components that can restart without interrupting apps: controller, scheduler, blobstore, gitreceive,
//! registry, log aggregator, dashboard, builder and backups. Each is a library. When invoked as `pre-receive` or
//! `flynn-receiver`, it runs gitreceive's hook or receiver.

mod backup_job;
mod builder_job;
mod component;

use std::time::Duration;

use clap::Parser as _;
use component::{Component, Program};
use kit_tasks::Tasks;
use tokio::runtime::Builder;

/// How long components may take to shut down.
const GRACE: Duration = Duration::from_secs(20);

/// Unoptimized, the worker's futures need more than the default of 2 MiB. Only the pages in use occupy memory.
const STACK_SIZE: usize = 8 << 20;

fn main() -> anyhow::Result<()> {
    kit_nss::disable_modules();
    kit_allocator::limit_arenas();
    // The dashboard mostly waits for the controller, and each thread would cost memory.
    let mut runtime = match std::env::args_os().nth(1) {
        Some(command) if command == "dashboard" => Builder::new_current_thread(),
        Some(_) | None => Builder::new_multi_thread(),
    };
    runtime.thread_stack_size(STACK_SIZE).enable_all().build()?.block_on(dispatch())
}

async fn dispatch() -> anyhow::Result<()> {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    if let Some(role) = gitreceive::role(&name.to_string_lossy()) {
        kit_tls::install_provider();
        let status = gitreceive::play(role, args).await;
        // Returning would wait for a thread that may block on stdin.
        std::process::exit(status.into());
    }
    let arguments = component::Arguments::parse();
    kit_tls::install_provider();
    match arguments.program {
        Program::Component(component) => run(component).await,
        Program::Backup => backup_job::back_up().await,
        Program::BackupDrill => backup_job::drill().await,
        Program::Builder => builder_job::run().await,
    }
}

async fn run(component: Component) -> anyhow::Result<()> {
    kit_diagnostics::start_logging();
    let tasks = Tasks::root("flynn-component");
    tasks.spawn_until_stop("trim memory", kit_allocator::keep_trimming());
    let started = component::start(component, &tasks).await;
    if started.is_ok() {
        kit_tasks::terminate_signal().await?;
        tracing::info!("shutting down");
    }
    tasks.shutdown(GRACE).await;
    started
}
