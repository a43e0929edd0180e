//! The entry point of the run image. Its name selects the function: `init` starts a slug's process,
//! `static` serves a static site.

mod init;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use kit_tasks::Tasks;

/// Time limit for open requests when the job is stopped.
const GRACE: Duration = Duration::from_secs(10);

fn main() -> anyhow::Result<ExitCode> {
    kit_nss::disable_modules();
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    let name = Path::new(&name).file_name().unwrap_or_default().to_owned();
    let words: Vec<OsString> = words.collect();
    match name.to_str() {
        Some("init") => init::start_process(&words),
        Some("static") => serve(&words).map(|()| ExitCode::SUCCESS),
        Some(_) | None => bail!("this program must be invoked as init or static"),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn serve(words: &[OsString]) -> anyhow::Result<()> {
    let port = match std::env::var("PORT").unwrap_or_default().as_str() {
        "" => 8080,
        text => text
            .parse()
            .with_context(|| format!("invalid PORT {text:?}: expected a port number"))?,
    };
    let mut settings = site::Settings::load(Path::new("."))?;
    if let [directory, rest @ ..] = words
        && !settings.has_root
    {
        settings.root = directory.into();
        settings.fallback = rest.first().map(Into::into).or(settings.fallback);
    }
    let tasks = Tasks::root("static");
    let listen = ([0, 0, 0, 0], port).into();
    site::start(settings, listen, &tasks).await?;
    kit_tasks::terminate_signal().await?;
    tasks.shutdown(GRACE).await;
    Ok(())
}
