//! `flynn-host cli`: runs a `flynn` command with the component key, so that it needs neither a config file nor the
//! cluster key, the router or the controller's database.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use cli::{Environment, Streams};
use operator::{DirectAccess, Target};
use rustix::fs::{MemfdFlags, memfd_create};

#[derive(Debug, Args)]
pub struct CliArgs {
    /// The arguments of `flynn`, for example `pg status` or `-a shop ps`.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs the command and returns its exit status.
pub async fn run(
    args: CliArgs,
    target: &Target,
    version: &'static str,
) -> anyhow::Result<ExitCode> {
    let DirectAccess { url, key, .. } = DirectAccess::find(target).await?;
    // The config file exists only in memory, so that no interruption leaves the key on a disk.
    let file = memfd_create("flynnrc", MemfdFlags::CLOEXEC);
    let mut file = File::from(file.context("cannot create a config file in memory")?);
    // These JSON strings are valid TOML strings too.
    let [url, key] = [url, key].map(serde_json::Value::from);
    write!(file, "[[cluster]]\nName = \"host\"\nControllerURL = {url}\nKey = {key}\n")?;
    cli::install_tls();
    cli::ignore_proxy();
    cli::accept_older_cluster();
    let flynnrc = Some(format!("/proc/self/fd/{}", file.as_raw_fd()).into());
    let environment =
        Environment { flynnrc, cluster: None, token: None, ..Environment::of_process(version) };
    let (mut out, mut err) = (std::io::stdout(), std::io::stderr());
    let mut input = std::io::BufReader::new(std::io::stdin());
    let streams = Streams { out: &mut out, err: &mut err, input: &mut input };
    Ok(ExitCode::from(Box::pin(cli::run(args.arguments, &environment, streams)).await))
}
