//! Holds the app's deploy key in an ssh-agent, so that git can use it but build code cannot read it. The built-in
//! buildpacks remove it with `ssh-add -D` before install scripts and the app's own code run.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixStream;

use crate::config::Ssh;
use crate::context::Build;
use crate::environment::{self, Variables};
use crate::error::BuildError;
use crate::layout::Layout;
use crate::process::{Background, Program};

/// How long to wait for the agent's socket.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// A running ssh-agent, killed on drop.
#[derive(Debug)]
pub(crate) struct Agent {
    _running: Background,
    socket: PathBuf,
}

/// Returns the environment of buildpacks and git, and the agent that it refers to if the app has a deploy key.
pub(crate) async fn start_with_environment(
    build: &Build<'_>,
) -> Result<(Variables, Option<Agent>), BuildError> {
    let env = environment::for_buildpacks(build.config, build.layout);
    let mut env = env.map_err(BuildError::io("cannot write the CA bundle"))?;
    let Some(ssh) = &build.config.ssh else { return Ok((env, None)) };
    match Agent::start(build.layout, &env, ssh).await {
        Ok(agent) => {
            env.insert("SSH_AUTH_SOCK".to_owned(), agent.socket.clone().into());
            Ok((env, Some(agent)))
        }
        Err(error) => {
            build.output.warning(&format!(
                "The deploy key cannot be used, so fetching over ssh will fail: {error}"
            ));
            Ok((env, None))
        }
    }
}

impl Agent {
    /// Starts an agent and adds the key.
    async fn start(layout: &Layout, env: &Variables, ssh: &Ssh) -> io::Result<Self> {
        let directory = layout.home.join(".ssh");
        fs::create_dir_all(&directory)?;
        layout.chown(&directory)?;
        let hosts = directory.join("known_hosts");
        fs::write(&hosts, with_newline(&ssh.hosts))?;
        layout.chown(&hosts)?;
        let socket = directory.join("agent");
        let program = |words: &[&Path]| {
            let mut env = env.clone();
            env.insert("SSH_AUTH_SOCK".to_owned(), socket.clone().into());
            Program::new(words, &layout.home, env).user(layout.user)
        };
        let running = program(&[Path::new("ssh-agent"), Path::new("-D"), Path::new("-a"), &socket]);
        let running = running.background()?;
        let is_listening = async {
            while UnixStream::connect(&socket).await.is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(START_TIMEOUT, is_listening).await?;
        let add = program(&[Path::new("ssh-add"), Path::new("-q"), Path::new("-")]);
        let (status, text) = add.output_with_input(with_newline(&ssh.key).into_bytes()).await?;
        if !status.success() {
            let text = String::from_utf8_lossy(&text).trim().to_owned();
            return Err(io::Error::other(format!("ssh-add exited with {status}: {text}")));
        }
        Ok(Self { _running: running, socket })
    }
}

/// ssh refuses a key without a final line break.
fn with_newline(text: &str) -> String {
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{end}")
}
