//! A Git working copy with its app, and pushes that change one line of it.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{DOMAIN, Platform, binaries};

/// How long the page may take to change after the push.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds the cluster again, this time with its Git settings.
pub(crate) fn configure_git(platform: &Platform) -> anyhow::Result<()> {
    let line = platform.bootstrap_output.lines().find(|line| line.starts_with("flynn cluster add"));
    let words: Vec<_> = line.context("no cluster add")?.split(' ').skip(3).collect();
    platform.flynn(&[&["cluster", "add", "--force"], &words[..]].concat()).map(drop)
}

pub(crate) struct WorkingCopy {
    pub(crate) app: &'static str,
    pub(crate) dir: PathBuf,
    page: PathBuf,
    home: PathBuf,
}

/// A successful push whose new version has responded.
pub(crate) struct Push {
    pub(crate) begin: Instant,
    /// The output, with the time of each line. An empty last line marks the exit of Git.
    pub(crate) lines: Vec<(String, Instant)>,
    pub(crate) first_response: Instant,
}

impl WorkingCopy {
    /// Copies a directory of the repository, and creates the app. The file `page` contains "Hello from".
    pub(crate) fn new(
        platform: &Platform,
        app: &'static str,
        source: &str,
        page: &str,
    ) -> anyhow::Result<Self> {
        let home = platform.home().to_owned();
        let work = Self { app, dir: home.join(app), page: home.join(app).join(page), home };
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(source);
        let copied = Command::new("cp").arg("-r").arg(&source).arg(&work.dir).status();
        ensure!(copied?.success(), "cannot copy {}", source.display());
        work.run(platform, "git", &["init", "-q", "-b", "master"])?;
        work.run(platform, "git", &["config", "user.name", "Person"])?;
        work.run(platform, "git", &["config", "user.email", "person@example.test"])?;
        work.run(platform, &binaries()?.join("flynn").to_string_lossy(), &["create", app])?;
        Ok(work)
    }

    fn command(&self, platform: &Platform, program: &str, words: &[&str]) -> Command {
        let mut command = platform.node.host.command("env");
        command.arg("-C").arg(&self.dir).arg(program).args(words).stdin(Stdio::null());
        command.env("HOME", &self.home).env("FLYNNRC", self.home.join("flynnrc"));
        command.env_remove("GIT_SSL_CAINFO").env("GIT_TERMINAL_PROMPT", "0");
        command
    }

    fn run(&self, platform: &Platform, program: &str, words: &[&str]) -> anyhow::Result<()> {
        let done = self.command(platform, program, words).output()?;
        ensure!(done.status.success(), "{words:?}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    }

    /// Pushes a page with the number of the round, and polls the app until it serves that page.
    pub(crate) fn push(
        &self,
        platform: &Platform,
        round: usize,
        poll_interval: Duration,
    ) -> anyhow::Result<Push> {
        let text = std::fs::read_to_string(&self.page)?;
        let (old, new) = (greeting(round.checked_sub(1)), greeting(Some(round)));
        let changed = text.replace(&old, &new);
        ensure!(changed != text, "no {old:?} in {text}");
        std::fs::write(&self.page, changed)?;
        self.run(platform, "git", &["add", "-A"])?;
        self.run(platform, "git", &["commit", "-q", "-m", "round"])?;
        let begin = Instant::now();
        let over = AtomicBool::new(false);
        let (lines, page) = std::thread::scope(|scope| {
            let page = scope.spawn(|| self.until_page(&new, &over, poll_interval));
            let lines = self.git_push(platform);
            over.store(true, Ordering::SeqCst);
            (lines, page.join().unwrap_or_else(|_| bail!("polling the page panicked")))
        });
        Ok(Push { begin, lines: lines?, first_response: page? })
    }

    fn git_push(&self, platform: &Platform) -> anyhow::Result<Vec<(String, Instant)>> {
        let mut push = self.command(platform, "git", &["push", "flynn", "master"]);
        let mut push = push.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let mut stderr = push.stderr.take().context("no pipe")?;
        let (mut marks, mut rest, mut chunk) = (Vec::new(), Vec::new(), [0; 4096]);
        loop {
            let count = stderr.read(&mut chunk)?;
            let now = Instant::now();
            rest.extend_from_slice(&chunk[..count]);
            while let Some(end) = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r')) {
                let line: Vec<u8> = rest.drain(..=end).collect();
                marks.push((String::from_utf8_lossy(&line).into_owned(), now));
            }
            if count == 0 {
                break;
            }
        }
        let status = push.wait()?;
        marks.push((String::new(), Instant::now()));
        let lines: Vec<_> = marks.iter().map(|(line, _)| line.as_str()).collect();
        ensure!(status.success(), "git push: {}", lines.concat());
        Ok(marks)
    }

    /// The time at which the page first shows the new text.
    fn until_page(
        &self,
        text: &str,
        over: &AtomicBool,
        poll_interval: Duration,
    ) -> anyhow::Result<Instant> {
        let mut give_up = None;
        loop {
            if self.fetch_page().is_ok_and(|page| page.contains(text)) {
                return Ok(Instant::now());
            }
            if over.load(Ordering::SeqCst) {
                let limit = *give_up.get_or_insert_with(|| Instant::now() + PAGE_TIMEOUT);
                ensure!(Instant::now() < limit, "no page with {text:?} after the push");
            }
            std::thread::sleep(poll_interval);
        }
    }

    /// Requests the page from the host's router. Starting curl for each request would take CPU time from the build.
    fn fetch_page(&self) -> anyhow::Result<String> {
        let mut router = TcpStream::connect((Ipv4Addr::LOCALHOST, 80))?;
        router.set_read_timeout(Some(PAGE_TIMEOUT))?;
        let request = format!("GET / HTTP/1.0\r\nHost: {}.{DOMAIN}\r\n\r\n", self.app);
        router.write_all(request.as_bytes())?;
        let mut response = String::new();
        router.read_to_string(&mut response)?;
        ensure!(response.split(' ').nth(1) == Some("200"), "unexpected response: {response}");
        Ok(response)
    }
}

/// The text on the page of a round, or before the first one.
fn greeting(round: Option<usize>) -> String {
    round.map_or("Hello from".to_owned(), |round| format!("Hello in round {round} from"))
}
