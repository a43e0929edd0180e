//! Runs the dashboard outside a cluster, for work on its pages. It reads the same variables as on the platform.

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    kit_diagnostics::start_logging();
    kit_tls::install_provider();
    let tasks = kit_tasks::Tasks::root("serve");
    let config = dashboard::Config::from_env(|name| std::env::var(name).ok())?;
    let _running = dashboard::start(config, &tasks).await?;
    kit_tasks::terminate_signal().await?;
    Ok(())
}
