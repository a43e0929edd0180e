//! Checks new contents, writes them atomically, and reloads the program that reads them.

use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use super::RenderArgs;

pub(super) struct Output {
    path: PathBuf,
    check: Option<String>,
    reload: Option<String>,
    timeout: Duration,
    /// It starts as true, because an earlier process may have been killed between its write and its reload.
    needs_reload: bool,
}

impl Output {
    pub(super) fn new(args: &RenderArgs) -> anyhow::Result<Self> {
        // A symbolic link stays, and its target is replaced.
        let path = args.out.canonicalize().or_else(|_| std::path::absolute(&args.out))?;
        let invalid = |reason| format!("cannot write {}: {reason}", args.out.display());
        ensure!(path.parent().is_some_and(Path::is_dir), invalid("its directory does not exist"));
        ensure!(path.is_file() || !path.exists(), invalid("it is not a regular file"));
        ensure!(args.template.canonicalize()? != path, invalid("it is the template"));
        let (check, reload) = (args.check.clone(), args.reload.clone());
        let timeout = Duration::from_secs(args.timeout.into());
        Ok(Self { path, check, reload, timeout, needs_reload: true })
    }

    pub(super) async fn apply(&mut self, text: &str) -> anyhow::Result<()> {
        let mut replaced = Ok(());
        if !std::fs::read(&self.path).is_ok_and(|old| old == text.as_bytes()) {
            replaced = self.replace(text).await;
        }
        // Rejected contents do not delay the reload of the file that was accepted before.
        if let Some(command) = self.reload.as_ref().filter(|_| self.needs_reload)
            && self.path.exists()
        {
            let reloaded = self.run(command, &self.path).await.context("the reload failed");
            self.needs_reload = reloaded.is_err();
            replaced = replaced.and(reloaded);
        }
        replaced
    }

    async fn replace(&mut self, text: &str) -> anyhow::Result<()> {
        let name = self.path.display();
        self.check(text).await.with_context(|| format!("the check failed, so {name} is kept"))?;
        let old = std::fs::metadata(&self.path).ok();
        let written = kit_atomic_file::replace_with(&self.path, 0o644, |file| {
            // Only root may give a file away; for others, it becomes their own.
            drop(old.map(|old| fchown(&*file, Some(old.uid()), Some(old.gid()))));
            file.write_all(text.as_bytes())
        });
        // After some errors the file has been replaced all the same.
        self.needs_reload |= std::fs::read(&self.path).is_ok_and(|now| now == text.as_bytes());
        written.with_context(|| format!("cannot write {name}"))?;
        tracing::info!(file = %name, "updated");
        Ok(())
    }

    /// The candidate is beside the file and has its extension, so that relative includes work.
    async fn check(&self, text: &str) -> anyhow::Result<()> {
        let Some(command) = &self.check else { return Ok(()) };
        let mut suffix = OsString::from("-");
        suffix.extend(self.path.file_name());
        let dir = self.path.parent().unwrap_or(Path::new("/"));
        let mut file = tempfile::Builder::new().prefix(".new").suffix(&suffix).tempfile_in(dir)?;
        file.write_all(text.as_bytes())?;
        self.run(command, file.path()).await
    }

    /// The command is the operator's own text. Nothing from discoverd becomes a part of it.
    async fn run(&self, command: &str, file: &Path) -> anyhow::Result<()> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", command]).env("SDUTIL_FILE", file).stdin(Stdio::null());
        let child = shell.process_group(0).kill_on_drop(true).spawn();
        let mut child = child.context("cannot run /bin/sh")?;
        let Ok(status) = tokio::time::timeout(self.timeout, child.wait()).await else {
            if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                kill_process_group(group, Signal::KILL)?;
            }
            bail!("the command was killed after {:?}", self.timeout);
        };
        let status = status?;
        ensure!(status.success(), "{status}");
        Ok(())
    }
}
