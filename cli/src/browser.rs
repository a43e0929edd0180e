//! Opens URLs in the user's browser.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::context::Context;
use crate::environment::Environment;
use crate::error::Result;

/// How long to wait for a browser to fail. One that was not running before does not exit until it is closed.
const STARTUP: Duration = Duration::from_secs(2);

pub(crate) async fn print_and_open(url: &str, context: &mut Context<'_>) -> Result<()> {
    context.stdout(url)?;
    let Some(browser) = browser(context.environment) else { return Ok(()) };
    // The system's opener would also start a program that a server named instead of a page.
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return context.stderr("warning: not opening the URL, because it is not HTTP or HTTPS");
    }
    let mut command = Command::new(&browser);
    if cfg!(windows) && context.environment.browser.is_none() {
        // Unlike `cmd /c start`, this does not interpret `&` and `%`.
        command.arg("url.dll,FileProtocolHandler");
    }
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let reason = match tokio::time::timeout(STARTUP, command.status()).await {
        Ok(Ok(status)) if !status.success() => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(_)) | Err(_) => return Ok(()),
    };
    context.stderr(format!("warning: could not open the URL with {}: {reason}", browser.display()))
}

/// The program that opens URLs. Without a display, `xdg-open` would start a browser in the terminal.
fn browser(environment: &Environment) -> Option<PathBuf> {
    match &environment.browser {
        // It can be a list, separated as PATH is.
        Some(list) => std::env::split_paths(list)
            .find(|name| environment.find_program(&name.to_string_lossy()).is_some())
            .or_else(|| Some(list.clone())),
        None if cfg!(target_os = "macos") => environment.find_program("open"),
        None if cfg!(windows) => environment.find_program("rundll32"),
        None if environment.has_display => environment.find_program("xdg-open"),
        None => None,
    }
}
