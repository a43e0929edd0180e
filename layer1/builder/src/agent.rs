//! The app's deploy key in a build: an ssh-agent has it, so that git can use it and nobody can read it.
//! `ssh-add -D` takes it away for good: buildpacks of ours do so before install scripts and the app's own
//! code run.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixStream;

use crate::config::Ssh;
use crate::environment::Variables;
use crate::layout::Layout;
use crate::process::{Background, Program};

/// How long the agent may take to be there.
const START: Duration = Duration::from_secs(10);

/// The agent. It is stopped when this is dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    _running: Background,
    pub socket: PathBuf,
}

impl Agent {
    /// Starts an agent that has the key.
    pub(crate) async fn start(layout: &Layout, env: &Variables, ssh: &Ssh) -> io::Result<Self> {
        let folder = layout.home.join(".ssh");
        fs::create_dir_all(&folder)?;
        layout.give(&folder)?;
        let hosts = folder.join("known_hosts");
        fs::write(&hosts, ended(&ssh.hosts))?;
        layout.give(&hosts)?;
        let socket = folder.join("agent");
        let program = |words: &[&Path]| {
            let mut env = env.clone();
            env.insert("SSH_AUTH_SOCK".to_owned(), socket.clone().into());
            Program::new(words, &layout.home, env).user(layout.user)
        };
        let running = program(&[Path::new("ssh-agent"), Path::new("-D"), Path::new("-a"), &socket]);
        let running = running.background()?;
        let is_there = async {
            while UnixStream::connect(&socket).await.is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(START, is_there).await?;
        let add = program(&[Path::new("ssh-add"), Path::new("-q"), Path::new("-")]);
        let (ended, text) = add.fed(ended(&ssh.key).into_bytes()).await?;
        if !ended.success() {
            let text = String::from_utf8_lossy(&text).trim().to_owned();
            return Err(io::Error::other(format!("ssh-add ended with {ended}: {text}")));
        }
        Ok(Self { _running: running, socket })
    }
}

/// ssh refuses a key without a final line break.
fn ended(text: &str) -> String {
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{end}")
}
