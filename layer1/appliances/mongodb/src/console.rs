//! The console: loads the runtime of mongosh from the database and runs it with Node.js.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde_json::json;

use crate::extjson::text;
use crate::packages::SHELL;
use crate::users::{CONSOLE_COLLECTION, CONSOLE_DATABASE};
use crate::wire::{Connection, Login};

const FRONT_END: &str = include_str!("../console/console.js");

/// Installs the shell in `directory`, and returns the arguments with which Node.js runs it.
pub async fn install(seed: &str, login: &Login, directory: &Path) -> anyhow::Result<[OsString; 2]> {
    let mut connection =
        Connection::open_primary(seed, login).await.context("cannot connect to MongoDB")?;
    let stored = connection.query(CONSOLE_DATABASE, json!({"find": CONSOLE_COLLECTION})).await?;
    let stored = stored.first().with_context(|| {
        format!(
            "the shell is not installed, because the provider could not download {}: a cluster admin finds the cause in the log of the app that FLYNN_MONGO names",
            SHELL.file
        )
    })?;
    let package = STANDARD.decode(text(&stored["data"]["$binary"]["base64"]))?;
    tar::Archive::new(GzDecoder::new(package.as_slice()))
        .unpack(directory)
        .context("cannot unpack the shell")?;
    let script = directory.join("console.js");
    std::fs::write(&script, FRONT_END).context("cannot unpack the shell")?;
    Ok([script.into(), directory.join("package/dist").into()])
}

/// Replaces this process with the shell, and returns only an error.
pub(crate) async fn exec(seed: &str, login: &Login, arguments: &[OsString]) -> anyhow::Result<()> {
    let shell = install(seed, login, &std::env::temp_dir().join("mongosh")).await?;
    Err(Command::new("node").args(shell).args(arguments).exec()).context("cannot run node")
}
