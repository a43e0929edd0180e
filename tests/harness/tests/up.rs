//! The preflight checks of `script/up`: their messages, the exit status, and that nothing was created.
//! A fake toolchain only prints its version, so the script fails quickly if a check
//! wrongly passes.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

#[path = "up/package.rs"]
mod package;
#[path = "up/release.rs"]
mod release;
#[path = "up/templates.rs"]
mod templates;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A temporary directory with fake commands, including `cargo`.
struct Machine {
    dir: tempfile::TempDir,
}

impl Machine {
    fn with_cargo(version: &str) -> Self {
        let machine = Self { dir: tempfile::tempdir().unwrap() };
        machine.program("cargo", &format!("[ \"$1\" = --version ] && echo 'cargo {version} (0)'"));
        machine.has_free(100_000);
        machine
    }

    /// Makes `df` report this much free space, in MB.
    fn has_free(&self, free: u32) {
        self.program("df", &format!("echo header; echo disk 0 0 {free} 0% /"));
    }

    /// Adds a fake command to the `PATH`.
    fn program(&self, name: &str, text: &str) {
        package::write_programs(self.dir.path().to_owned(), &[(name, text)]);
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// `script/up` with these arguments and a data directory that does not exist.
    fn up(&self, words: &[&str]) -> Command {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut command = Command::new("bash");
        command.arg(root.join("script/up")).arg("--data-dir").arg(self.data_dir()).args(words);
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", self.dir.path().display()));
        command.env("FLYNN_CACHE", self.dir.path().join("cache")).env_remove("CARGO_TARGET_DIR");
        command
    }

    fn refuses(&self, command: &mut Command, want: &str) {
        let done = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&done.stderr);
        assert!(!done.status.success() && stderr.contains(want), "{want:?}: {done:?}");
        assert!(done.stdout.is_empty(), "it began: {done:?}");
        assert!(!self.data_dir().exists() && !self.dir.path().join("cache").exists());
    }
}

#[test]
fn invalid_options_are_rejected_with_a_hint() {
    let machine = Machine::with_cargo("1.99.0");
    for (words, want) in [
        (&["--nope"][..], "unknown option --nope"),
        (&["--domain"], "--domain needs a value"),
        (
            &["--domain", "a b"],
            "invalid --domain a b: expected a domain name, for example flynn.localhost",
        ),
        (&["--http-port", "x"], "invalid --http-port x: expected a number from 1 to 65535"),
        (&["--https-port", "70000"], "invalid --https-port 70000"),
        (&["--http-port", "1113"], "--http-port 1113 is reserved for the platform"),
        (&["--http-port", "443"], "are both 443: choose different ports"),
        (&["--external-ip", "1.2.3"], "--external-ip 1.2.3 is not an IPv4 address"),
        (&["--network", "10.1.0.0"], "invalid --network 10.1.0.0: expected an IPv4 network"),
        (&["--data-dir", "/etc/hostname"], "--data-dir /etc/hostname is not a directory"),
    ] {
        machine.refuses(&mut machine.up(words), want);
    }
}

#[test]
fn an_existing_platform_keeps_its_domain() {
    let machine = Machine::with_cargo("1.99.0");
    let there = tempfile::tempdir().unwrap();
    std::fs::write(there.path().join("up.conf"), "domain=one.localhost\n").unwrap();
    let there = there.path().to_string_lossy();
    let words = ["--data-dir", &there, "--domain", "two.localhost"];
    machine.refuses(&mut machine.up(&words), "was installed with --domain one.localhost");
}

#[test]
fn purging_a_deleted_data_directory_allows_a_new_platform() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().canonicalize().unwrap();
    let marker = dir.join("host.data-dir");
    std::fs::write(&marker, format!("{}/data\n", dir.display())).unwrap();
    for (name, options, is_kept) in
        [("data", &[][..], true), ("other", &["--purge"], true), ("data", &["--purge"], false)]
    {
        let mut down = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../script/down"));
        down.args(options).arg("--data-dir").arg(dir.join(name));
        let done = down.env("FLYNN_HOST_CONFIG", dir.join("host.json")).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        assert_eq!(marker.exists(), is_kept, "{name} {options:?}");
    }
}

#[test]
fn down_refuses_a_host_that_was_installed_from_a_package() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().canonicalize().unwrap();
    let (data, marker) = (dir.join("data"), dir.join("host.data-dir"));
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("host.redb"), "").unwrap();
    std::fs::write(&marker, format!("{}\n", data.display())).unwrap();
    let teardown = format!("flynn-host teardown --data-dir {}", data.display());
    let purge = format!("{teardown} && rm -r {}", data.display());
    for (options, remedy) in [(&[][..], teardown), (&["--purge"], purge)] {
        let mut down = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../script/down"));
        down.args(options).arg("--data-dir").arg(&data);
        let done = down.env("FLYNN_HOST_CONFIG", dir.join("host.json")).output().unwrap();
        let stderr = String::from_utf8_lossy(&done.stderr);
        assert!(!done.status.success() && stderr.trim_end().ends_with(&remedy), "{done:?}");
        assert!(data.join("host.redb").exists() && marker.exists(), "{options:?}");
    }
}

#[test]
fn a_toolchain_that_is_broken_or_too_old_is_rejected() {
    let old = Machine::with_cargo("1.80.1");
    old.refuses(&mut old.up(&[]), "found Rust 1.80, but 1.95 or newer is required");
    let broken = Machine::with_cargo("1.99.0");
    broken.program("cargo", "exit 1");
    broken.refuses(&mut broken.up(&[]), "cannot run cargo: install a Rust toolchain");
}

#[test]
fn a_32_bit_system_is_rejected() {
    let machine = Machine::with_cargo("1.99.0");
    machine.program("dpkg", "echo armhf");
    machine.refuses(&mut machine.up(&[]), "this is a 32-bit system (armhf)");
}

#[test]
fn root_is_required() {
    let machine = Machine::with_cargo("1.99.0");
    machine.program("id", "echo 1000");
    machine.refuses(&mut machine.up(&[]), "must run as root: try sudo");
}

#[test]
fn missing_kernel_features_are_reported() {
    let machine = Machine::with_cargo("1.99.0");
    machine.program("unshare", "exit 1");
    let want =
        "this kernel cannot create links of type bridge, which container networking requires";
    machine.refuses(&mut machine.up(&["--external-ip", "192.0.2.1"]), want);
}

#[test]
fn an_old_kernel_is_rejected_with_a_remedy() {
    let machine = Machine::with_cargo("1.99.0");
    machine.has_free(1);
    let remedy =
        "5.19 or newer is required: on Ubuntu 22.04, run apt-get install linux-generic-hwe";
    let next_check = " has 1 MB free";
    for (release, want) in [
        ("5.15.0-130-generic", remedy),
        ("4.20.1", remedy),
        ("5.19.0-50-generic", next_check),
        ("6.1-rc1", next_check),
    ] {
        machine.program("uname", &format!("echo {release}"));
        machine.refuses(&mut machine.up(&["--external-ip", "192.0.2.1"]), want);
    }
}

#[test]
fn insufficient_disk_space_is_reported() {
    let machine = Machine::with_cargo("1.99.0");
    machine.has_free(2900);
    let want = " has 2900 MB free, but ";
    machine.refuses(&mut machine.up(&["--external-ip", "192.0.2.1"]), want);
}

#[test]
fn a_port_in_use_is_reported_with_its_process() {
    let machine = Machine::with_cargo("1.99.0");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let pid = std::process::id();
    let words = ["--http-port", &port, "--external-ip", "192.0.2.1"];
    let want = format!("(pid {pid}): stop it, or choose another port with --http-port");
    machine.refuses(&mut machine.up(&words), &want);
}

#[test]
fn a_nat_address_is_rejected() {
    let machine = Machine::with_cargo("1.99.0");
    let words = ["--http-port", "18080", "--https-port", "18443", "--external-ip", "192.0.2.1"];
    let want = "has the address 192.0.2.1: behind NAT, as in most clouds, omit --external-ip";
    machine.refuses(&mut machine.up(&words), want);
}

#[test]
fn a_machine_that_is_sold_as_2_gb_has_enough_memory() {
    let machine = Machine::with_cargo("0");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../script/preflight.sh");
    let path = format!("{}:/usr/bin:/bin", machine.dir.path().display());
    for (reported, is_enough) in [(1967, true), (1831, true), (1710, true), (1450, false)] {
        machine.program("awk", &format!("echo {reported}"));
        let mut bash = Command::new("bash");
        bash.args(["-c", ". \"$0\"; check_memory"]).arg(&script).env("PATH", &path);
        let output = bash.output().unwrap();
        assert_eq!(output.status.success(), is_enough, "{output:?}");
    }
}
