//! A host outside the cluster, with Debian's rsyslog and Prometheus and an HTTPS server.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use harness::hosts::{Host, Hosts};
use kit_tls::{Authority, Validity};

const HTTPS_PORT: u16 = 8443;
const SYSLOG_PORT: u16 = 6514;
/// The file in which rsyslog stores lines.
pub(super) const SYSLOG_FILE: &str = "syslog";

/// The servers' files are in the host's directory.
pub(super) struct Receivers {
    pub(super) host: Host,
    pub(super) prometheus: PathBuf,
    rsyslog: PathBuf,
}

impl Receivers {
    /// `None` if `script/test` has not unpacked the servers.
    pub(super) fn new() -> anyhow::Result<Option<Self>> {
        let roots = ["FLYNN_TEST_RSYSLOG_ROOT", "FLYNN_TEST_PROMETHEUS_ROOT"].map(std::env::var_os);
        let [Some(rsyslog), Some(prometheus)] = roots else { return Ok(None) };
        let host = Hosts::in_sandbox()?.add("receivers")?;
        let receivers = Self { host, prometheus: prometheus.into(), rsyslog: rsyslog.into() };
        receivers.configure()?;
        Ok(Some(receivers))
    }

    fn configure(&self) -> anyhow::Result<()> {
        let Host { ip, dir, .. } = &self.host;
        let now = kit_clock::Wall::from_epoch(SystemTime::UNIX_EPOCH.elapsed()?);
        let validity = Validity::starting(now, Duration::from_secs(86_400));
        let ca = Authority::generate("Receivers", validity)?;
        let identity = ca.issue(&[&ip.to_string()], validity)?;
        let dir = dir.display();
        // By default, rsyslog sends its own messages to the machine's log.
        let rsyslog = format!(
            r#"global(workDirectory="{dir}" processInternalMessages="on")
            action(type="omfile" file="{dir}/rsyslog.log")
            module(load="imtcp")
            template(name="fields" type="string" string="%hostname% %app-name% %msg%\n")
            ruleset(name="store") {{ action(type="omfile" file="{dir}/{SYSLOG_FILE}" template="fields") }}
            input(type="imtcp" address="{ip}" port="{SYSLOG_PORT}" ruleset="store")
            "#
        );
        for (name, text) in [
            ("ca.pem", ca.cert_pem()),
            ("cert.pem", identity.chain_pem()),
            ("key.pem", identity.key_pem()),
            ("rsyslog.conf", &rsyslog),
            ("https_receiver.py", include_str!("https_receiver.py")),
        ] {
            fs::write(self.path(name), text)?;
        }
        Ok(())
    }

    pub(super) fn start_log_servers(&self) -> anyhow::Result<()> {
        let (ip, port) = (self.host.ip.to_string(), HTTPS_PORT.to_string());
        self.start("/usr/bin/python3", &["https_receiver.py", &ip, &port])?;
        let modules =
            self.rsyslog.join(format!("usr/lib/{}-linux-gnu/rsyslog/", std::env::consts::ARCH));
        let (modules, config) = (modules.to_string_lossy(), self.path("rsyslog.conf"));
        self.start(
            self.rsyslog.join("usr/sbin/rsyslogd"),
            &["-n", "-iNONE", "-f", &config, "-M", &modules],
        )
    }

    /// Starts a server, which runs until the host's power is cut.
    pub(super) fn start(&self, program: impl AsRef<OsStr>, args: &[&str]) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(self.path("servers.log"))?;
        let mut command = self.host.command("env");
        command.arg("-C").arg(&self.host.dir).args(["setsid", "--fork"]).arg(program).args(args);
        let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?;
        ensure!(status.success(), "{command:?}: {status}");
        Ok(())
    }

    /// Requests to this URL are stored in the file `name`. Its certificate is signed by `ca.pem`.
    pub(super) fn https_url(&self, name: &str) -> String {
        format!("https://{}:{HTTPS_PORT}/{name}", self.host.ip)
    }

    pub(super) fn syslog_url(&self) -> String {
        format!("syslog://{}:{SYSLOG_PORT}", self.host.ip)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.host.dir.join(name).to_string_lossy().into_owned()
    }

    /// Empty if the file does not exist yet.
    pub(super) fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    pub(super) fn size(&self, name: &str) -> u64 {
        fs::metadata(self.path(name)).map_or(0, |file| file.len())
    }

    /// What the servers have reported, for messages.
    pub(super) fn log(&self) -> String {
        self.read("servers.log") + &self.read("rsyslog.log")
    }
}
