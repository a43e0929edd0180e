//! Runs the `nft` program with rules on its standard input and only constants in its arguments.
//!
//! One process is started ahead and waits for rules, which saves a job the time of its start. It
//! ends with its standard input, so that it does not outlive the daemon.

use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

use crate::names::TableName;

/// Timeout for nft, which normally answers in milliseconds.
const TIME_OUT: Duration = Duration::from_secs(20);

/// Why rules were not loaded. nft loads all rules or none.
#[derive(Debug, thiserror::Error)]
pub enum NftError {
    /// The program is missing or cannot be run.
    #[error("cannot run {program}: is the package nftables installed?")]
    Run {
        program: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// It refused the rules.
    #[error("nft refused the rules: {message}")]
    Refused {
        /// What it printed on standard error.
        message: String,
    },
    /// It did not end in time.
    #[error("nft did not respond within {} s", TIME_OUT.as_secs())]
    TimedOut,
}

/// The program, and a process that waits for rules.
#[derive(Debug)]
pub(crate) struct Nft {
    program: PathBuf,
    waiting: Mutex<Option<Child>>,
}

impl Nft {
    pub(crate) fn new(program: PathBuf) -> Self {
        Self { program, waiting: Mutex::new(None) }
    }

    /// Loads `rules` in one transaction.
    pub(crate) async fn load(&self, rules: &str) -> Result<(), NftError> {
        let mut waiting = self.waiting.lock().await.take();
        let child = match waiting.take_if(is_alive) {
            Some(child) => child,
            None => self.spawn()?,
        };
        let output = tokio::time::timeout(TIME_OUT, feed(child, rules)).await;
        let output = output.map_err(|_| NftError::TimedOut)?.map_err(|e| self.not_run(e))?;
        if output.status.success() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&output.stderr);
        let message = text.lines().take(4).collect::<Vec<_>>().join(" | ");
        Err(NftError::Refused { message })
    }

    /// The rules of a table as the kernel has them, without counters and elements of sets. `None`
    /// if the table does not exist.
    pub(crate) async fn rules_of(&self, table: &TableName) -> Result<Option<String>, NftError> {
        let mut nft = self.command();
        nft.args(["-s", "-t", "list", "table", "inet", table.as_str()]);
        nft.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let output = tokio::time::timeout(TIME_OUT, nft.output()).await;
        let output = output.map_err(|_| NftError::TimedOut)?.map_err(|e| self.not_run(e))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(output.status.success().then_some(text))
    }

    /// Starts a process for the next rules, if none is waiting.
    pub(crate) async fn make_ready(&self) -> Result<(), NftError> {
        let mut waiting = self.waiting.lock().await;
        if !waiting.as_mut().is_some_and(is_alive) {
            *waiting = Some(self.spawn()?);
        }
        Ok(())
    }

    fn spawn(&self) -> Result<Child, NftError> {
        let mut nft = self.command();
        nft.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        nft.spawn().map_err(|source| self.not_run(source))
    }

    fn command(&self) -> Command {
        let mut nft = Command::new(&self.program);
        nft.env_clear().env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin").kill_on_drop(true);
        nft
    }

    fn not_run(&self, source: std::io::Error) -> NftError {
        NftError::Run { program: self.program.display().to_string(), source }
    }
}

/// The generation of this network namespace's ruleset, which every transaction of any program increments. `None` if
/// the kernel does not report it.
pub(crate) fn generation() -> Option<u32> {
    // `NFT_MSG_GETGEN` and `NFT_MSG_NEWGEN` of `NFNL_SUBSYS_NFTABLES`.
    const REQUEST: u16 = 0x0a10;
    const RESPONSE: u16 = 0x0a0f;
    const NLM_F_REQUEST: u16 = 1;
    const NFTA_GEN_ID: u16 = 1;
    // The size of `nlmsghdr` and `nfgenmsg`.
    const HEADERS: u8 = 20;

    let mut request = [0; HEADERS as usize];
    request[..4].copy_from_slice(&u32::from(HEADERS).to_ne_bytes());
    request[4..6].copy_from_slice(&REQUEST.to_ne_bytes());
    request[6..8].copy_from_slice(&NLM_F_REQUEST.to_ne_bytes());
    // The kernel responds before `send` returns.
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let protocol = Some(netlink::NETFILTER);
    let socket = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol).ok()?;
    net::send(&socket, &request, SendFlags::empty()).ok()?;
    // Only the first attribute is read: its length, type and value.
    let mut response = [0; HEADERS as usize + 8];
    net::recv(&socket, &mut response, RecvFlags::empty()).ok()?;
    let is_expected =
        response[4..6] == RESPONSE.to_ne_bytes() && response[22..24] == NFTA_GEN_ID.to_ne_bytes();
    response.last_chunk().filter(|_| is_expected).map(|id| u32::from_be_bytes(*id))
}

fn is_alive(child: &mut Child) -> bool {
    matches!(child.try_wait(), Ok(None))
}

async fn feed(mut child: Child, rules: &str) -> std::io::Result<Output> {
    if let Some(mut pipe) = child.stdin.take() {
        // If nft ends early, its standard error contains the reason.
        let _ = pipe.write_all(rules.as_bytes()).await;
    }
    child.wait_with_output().await
}
