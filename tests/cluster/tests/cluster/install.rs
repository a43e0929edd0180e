//! `flynn install` from a laptop to three hosts with the real sshd, sudo and apt. Each machine has its own `/etc`,
//! `/usr` and `/var/lib`. The package has the programs and one image; the other images are linked into the data
//! directories beforehand, because they have 1.5 GB.
//!
//! The test also interrupts the uploads, runs the command on the finished cluster, and restores its backup on a fourth
//! host.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use cluster_tests::several::on_empty_hosts;
use cluster_tests::{Node, TIMEOUT, binaries};
use controller_api::BackupSchedule;
use harness::hosts::{Host, eventually};

const DOMAIN: &str = "install.test";
const USERS: &str = "sshd:x:990:65534::/run/sshd:/usr/sbin/nologin\nadmin:x:4000:4000::/:/bin/sh\n";
/// `c` has another port and needs sudo. Nothing listens on the port of `down`.
const SSH_CONFIG: &str = "Host c\n  User admin\n  Port 2200\nHost down\n  HostName a\n  Port 2201\n\
                          Host *\n  BatchMode yes\n  StrictHostKeyChecking accept-new\n";
const PARTIAL_UPLOAD: &str = r#"mkdir /var/lib/flynn-install && cd /var/lib/flynn-install &&
    head -c 1000001 "$0" >"$(sha256sum <"$0" | cut -c -64).deb""#;

#[test]
fn a_cluster_is_installed_over_ssh() {
    let Some(root) = std::env::var_os("FLYNN_TEST_SSHD_ROOT").map(PathBuf::from) else {
        let line = "\nskipped: a_cluster_is_installed_over_ssh: no sshd\n";
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    };
    on_empty_hosts(&["laptop", "insta", "instb", "instc", "instd"], |nodes| {
        let (laptop, servers, spare) = (Laptop(&nodes[0].host), &nodes[1..4], &nodes[4]);
        let package = build_package(&laptop.0.dir)?;
        nodes.iter().try_for_each(|node| isolate(&node.host, &root))?;
        let key = laptop.set_up(servers)?;
        let mut daemons = Vec::new();
        for (node, port) in servers.iter().zip([22, 22, 2200]) {
            daemons.push(start_sshd(&node.host, &key, port)?);
        }
        // The kernel may have no WireGuard.
        let install = format!(
            "flynn install --no-encryption --domain {DOMAIN} --package {}",
            package.display()
        );
        names_bad_hosts(&laptop, servers, &install)?;

        servers.iter().try_for_each(Node::import_platform)?;
        let install = format!("{install} root@a root@b c");
        interrupt_uploads(&laptop, servers, &install, &package)?;
        // The bootstrap on the host is killed too, as by a crash.
        let output = laptop.interrupt(&install, "run-app postgres")?;
        ensure!(servers[0].host.kill("flynn-host", "install") == 1, "{output}");
        ensure!(!output.contains("package to root@a"), "it was uploaded twice: {output}");
        ensure!(output.contains("Continuing to upload the package to c"), "{output}");
        let output = laptop.run(&install)?;
        ensure!(output.contains("steps were already complete"), "{output}");
        ensure!(output.contains(&format!("https://dashboard.{DOMAIN}/setup#")), "{output}");
        ensure!(!output.contains("the package"), "it was uploaded twice: {output}");
        ensure!(output.contains("c already has flynn-build"), "{output}");

        let hosts = || laptop.run("flynn cluster hosts");
        let ready =
            eventually(TIMEOUT, || hosts().ok().filter(|it| it.matches("ready").count() == 3));
        ensure!(ready.is_some(), "{:?}", hosts());
        pushes_an_app(&laptop, servers)?;
        run_again(&laptop)?;
        let restore =
            format!("flynn install --from-backup ../backups --package {}", package.display());
        back_up(&laptop, &servers[0].host, &restore)?;
        for (node, mut sshd) in servers.iter().zip(daemons) {
            node.host.kill_processes()?;
            sshd.wait()?;
        }
        let mut sshd = start_sshd(&spare.host, &key, 22)?;
        restores_a_held_copy(&laptop, spare, &restore)?;
        spare.host.kill_processes()?;
        Ok(sshd.wait().map(drop)?)
    });
}

/// Stores an encrypted archive, and then an encrypted set in a copy of the first host's repository. The hosts of the
/// original refuse them.
fn back_up(laptop: &Laptop<'_>, first: &Host, restore: &str) -> anyhow::Result<()> {
    laptop.run("age-keygen -o ../key")?;
    let key = laptop.run("age-keygen -y ../key")?;
    laptop.run(&format!("flynn cluster backup --to ../backups --encrypt-to {}", key.trim()))?;
    let is_refused = || {
        let output = laptop.fail(&format!("{restore} --identity ../key root@a root@b c"))?;
        ensure!(
            output.contains("root@a: it belongs to a cluster that was not restored"),
            "{output}"
        );
        Ok(())
    };
    is_refused()?;
    let schedule = laptop.run("flynn cluster backup schedule --json")?;
    let location = serde_json::from_str::<BackupSchedule>(&schedule)?.settings.location;
    ensure!(location.starts_with("host://"), "{schedule}");
    let options = format!("--to {location} --keep 7 --encrypt-to {}", key.trim());
    laptop.run(&format!("flynn cluster backup schedule {options}"))?;
    laptop.run("flynn cluster backup schedule run")?;
    let repository = first.path_from_outside(Path::new("/var/backups/flynn/repository"));
    let backups = laptop.home().join("backups");
    ensure!(Command::new("cp").arg("-r").arg(repository).arg(backups).status()?.success());
    is_refused()
}

fn restores_a_held_copy(laptop: &Laptop<'_>, spare: &Node, restore: &str) -> anyhow::Result<()> {
    let (host, settings) = (format!("root@{}", spare.host.ip), laptop.home().join(".flynnrc"));
    let before = fs::read(&settings)?;
    spare.import_platform()?;
    let restore = format!("{restore} --identity ../key {host}");
    laptop.interrupt(&format!("{restore} --hold"), "deploy-app registry")?;
    ensure!(spare.host.kill("flynn-host", "install") == 1);
    // The first run has decided on the hold.
    let output = laptop.run(&restore)?;
    for expected in ["which this restore began with", "steps were already complete", "is held"] {
        ensure!(output.contains(expected), "no {expected:?} in: {output}");
    }
    ensure!(fs::read(&settings)? == before, "the original's entry was changed");
    let credential = laptop.run(&format!("ssh {host} flynn-host credential"))?;
    ensure!(credential.trim_end().ends_with("yes"), "it is not required: {credential}");
    let cli = format!("ssh {host} flynn-host cli");
    ensure!(!laptop.run(&format!("{cli} -a shop ps"))?.contains("web"));

    laptop.run(&format!("{cli} cluster hold release"))?;
    let curl = format!("curl -sSf -m 5 -H Host:shop.{DOMAIN} http://{}/", spare.host.ip);
    let page = eventually(TIMEOUT, || laptop.run(&curl).ok());
    ensure!(page.as_deref() == Some("installed"), "{:?}", laptop.run(&curl));
    let output = laptop.run(&restore)?;
    ensure!(output.contains("Flynn is restored") && !output.contains("warning"), "{output}");
    Ok(())
}

fn names_bad_hosts(laptop: &Laptop<'_>, servers: &[Node], install: &str) -> anyhow::Result<()> {
    let route = |verb| {
        servers[2].host.run(&["ip", "route", verb, "prohibit", &servers[0].host.ip.to_string()])
    };
    route("add")?;
    // The SSH server of `c` has this port.
    let output = laptop
        .fail(&format!("{install} --http-port 2200 root@a down c root@{}", servers[0].host.ip))?;
    route("del")?;
    for problem in [
        "down: cannot connect: ssh: connect to host a port 2201: Connection refused",
        "c: port 2200 is in use by sshd",
        "it is the same machine as root@a",
        "c: it cannot reach root@a",
    ] {
        ensure!(output.contains(problem), "no {problem:?} in: {output}");
    }
    for node in servers {
        ensure!(fs::read_dir(node.data_dir())?.count() == 0, "{} has data", node.host.id);
        node.host.run(&["test", "!", "-e", "/var/lib/flynn-install"])?;
        node.host.run(&["test", "!", "-e", "/usr/bin/flynn-host"])?;
    }
    Ok(())
}

/// As if a step of an earlier run were still running on `b`, and an upload to `c` had been cut off.
fn interrupt_uploads(
    laptop: &Laptop<'_>,
    servers: &[Node],
    install: &str,
    package: &Path,
) -> anyhow::Result<()> {
    let mut step = servers[1].host.command("flock");
    step.args(["/run/flynn-install.lock", "sh", "-c", "echo; cat"]);
    let mut step = step.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    step.stdout.as_mut().context("no pipe")?.read_exact(&mut [0])?;
    servers[2].host.run(&["sh", "-c", PARTIAL_UPLOAD, &package.to_string_lossy()])?;
    laptop.interrupt(install, "root@b: waiting for an earlier run to finish")?;
    step.wait()?;
    Ok(())
}

/// On the finished cluster, the order of the hosts does not matter, and another domain is refused.
fn run_again(laptop: &Laptop<'_>) -> anyhow::Result<()> {
    let output = laptop.run(&format!("flynn install --domain {DOMAIN} c root@b root@a"))?;
    ensure!(output.contains("Starting root@a and bootstrapping"), "{output}");
    ensure!(!output.contains("cannot reach"), "{output}");
    let output = laptop.fail("flynn install --domain other.test root@b")?;
    ensure!(output.contains(&format!("root@b: it belongs to the cluster {DOMAIN}")), "{output}");
    Ok(())
}

fn pushes_an_app(laptop: &Laptop<'_>, servers: &[Node]) -> anyhow::Result<()> {
    fs::write(laptop.home().join("app/index.html"), "installed")?;
    for line in [
        "git init --quiet --initial-branch=main",
        "git add .",
        "git -c user.name=test -c user.email=test@example.com commit --quiet -m first",
        "flynn create shop",
        "git push flynn main",
    ] {
        laptop.run(line)?;
    }
    for node in servers {
        let curl = format!("curl -sSf -m 5 -H Host:shop.{DOMAIN} http://{}/", node.host.ip);
        let page = eventually(TIMEOUT, || laptop.run(&curl).ok());
        ensure!(page.as_deref() == Some("installed"), "{:?}", laptop.run(&curl));
    }
    Ok(())
}

struct Laptop<'a>(&'a Host);

#[expect(clippy::print_stdout, reason = "a failed test shows what each command printed")]
impl Laptop<'_> {
    fn home(&self) -> PathBuf {
        self.0.dir.join("home")
    }

    /// Configures SSH and names, and returns the public key.
    fn set_up(&self, servers: &[Node]) -> anyhow::Result<String> {
        let ssh = self.home().join(".ssh");
        fs::create_dir(&ssh).and_then(|()| fs::create_dir(self.home().join("app")))?;
        fs::write(ssh.join("config"), SSH_CONFIG)?;
        let [a, b, c] = [0, 1, 2].map(|index| servers[index].host.ip);
        write(
            self.0,
            "etc/hosts",
            &format!("{a} a\n{b} b controller.{DOMAIN}\n{c} c git.{DOMAIN}\n"),
        )?;
        generate_key(self.0, &ssh.join("id_ed25519"))?;
        Ok(fs::read_to_string(ssh.join("id_ed25519.pub"))?)
    }

    /// The words of `line` are separated by spaces.
    fn command(&self, line: &str) -> anyhow::Result<Command> {
        let mut command = self.0.command("env");
        command.arg("-C").arg(self.home().join("app")).args(["timeout", "--foreground", "600"]);
        command.args(line.split(' ')).env_clear().env("HOME", self.home()).stdin(Stdio::null());
        command.env("PATH", format!("{}:/usr/bin:/bin", binaries()?.display()));
        Ok(command)
    }

    fn output(&self, line: &str, must_succeed: bool) -> anyhow::Result<String> {
        let started = Instant::now();
        let done = self.command(line)?.output()?;
        let text = String::from_utf8_lossy(&done.stderr) + String::from_utf8_lossy(&done.stdout);
        println!("{line} took {:.1?}:\n{text}", started.elapsed());
        ensure!(done.status.success() == must_succeed, "{line}: {}: {text}", done.status);
        Ok(text.into_owned())
    }

    fn run(&self, line: &str) -> anyhow::Result<String> {
        self.output(line, true)
    }

    fn fail(&self, line: &str) -> anyhow::Result<String> {
        self.output(line, false)
    }

    /// Kills the command and its `ssh` when it prints `text`, and returns its output.
    fn interrupt(&self, line: &str, text: &str) -> anyhow::Result<String> {
        let mut child = self.command(line)?.stderr(Stdio::piped()).spawn()?;
        let mut output = String::new();
        for printed in BufReader::new(child.stderr.take().context("no pipe")?).lines() {
            output += &(printed? + "\n");
            if output.contains(text) {
                self.0.kill_processes()?;
                break;
            }
        }
        let status = child.wait()?;
        println!("{line} ended with {status}:\n{output}");
        if status.success() || !output.contains(text) {
            bail!("it was not interrupted at {text:?}: {output}");
        }
        Ok(output)
    }
}

fn build_package(dir: &Path) -> anyhow::Result<PathBuf> {
    let root = dir.join("package");
    for path in ["usr/bin", "usr/lib/flynn", "usr/share/flynn/images"] {
        fs::create_dir_all(root.join(path))?;
    }
    for (program, path) in [("flynn-host", "usr/bin"), ("flynn-init", "usr/lib/flynn")] {
        let mut strip = Command::new("strip");
        strip.arg(binaries()?.join(program)).arg("-o").arg(root.join(path).join(program));
        ensure!(strip.status()?.success());
    }
    let cache = std::env::var("FLYNN_CACHE").unwrap_or_else(|_| "/var/cache/flynn".to_owned());
    fs::copy(format!("{cache}/images/core.json"), root.join("usr/share/flynn/images/core.json"))?;
    let fields = "Version: 1\nArchitecture: amd64\nMaintainer: nobody\nDescription: test\n";
    for (name, root) in [("flynn", root), ("flynn-build", dir.join("empty-package"))] {
        fs::create_dir_all(root.join("DEBIAN"))?;
        fs::write(root.join("DEBIAN/control"), format!("Package: {name}\n{fields}"))?;
        let mut build = Command::new("dpkg-deb");
        build.args(["-Znone", "--nocheck", "--build"]).arg(root);
        ensure!(build.arg(dir.join(format!("{name}.deb"))).status()?.success());
    }
    Ok(dir.join("flynn.deb"))
}

/// Gives the host private system directories, with the packages that are unpacked in `root`.
fn isolate(host: &Host, root: &Path) -> anyhow::Result<()> {
    let directory = |name: String| {
        let path = host.dir.join(name);
        fs::create_dir_all(&path).map(|()| path.display().to_string())
    };
    let usr = format!("{}/usr:/usr", root.display());
    for (number, (path, lower)) in
        [("/usr", &*usr), ("/etc", "/etc"), ("/var/lib", "/var/lib")].iter().enumerate()
    {
        let (upper, work) =
            (directory(format!("upper{number}"))?, directory(format!("work{number}"))?);
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
        host.run(&["mount", "-t", "overlay", "-o", &options, "overlay", path])?;
    }
    for path in ["/run", "/var/backups", "/var/log", "/var/cache/apt", "/var/lib/apt", "/etc/flynn"]
    {
        host.run(&["mkdir", "-p", path])?;
        host.run(&["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", path])?;
    }
    host.run(&["mkdir", "-p", "/run/sshd", "/var/log/apt", "/var/lib/flynn", "/etc/pam.d"])?;
    host.run(&["mount", "--bind", &directory("data".to_owned())?, "/var/lib/flynn"])?;
    let home = directory("home".to_owned())?;
    let known = fs::read_to_string("/etc/passwd")?;
    let others = known
        .lines()
        .filter(|line| !["root:", "sshd:", "admin:"].iter().any(|name| line.starts_with(name)));
    let others: String = others.map(|line| format!("{line}\n")).collect();
    let prefix = std::env::var(harness::sandbox::PREFIX_ENV)?;
    for (path, text) in [
        ("etc/passwd", format!("root:x:0:0::{home}:/bin/bash\n{USERS}{others}")),
        ("etc/shadow", "root:*:::::::\nadmin:*:::::::\n".to_owned()),
        ("etc/sudoers", "admin ALL=(ALL) NOPASSWD: ALL\n".to_owned()),
        (
            "etc/pam.d/sudo",
            ["auth", "account", "session"]
                .map(|it| format!("{it} required pam_permit.so\n"))
                .concat(),
        ),
        ("etc/hosts", format!("127.0.0.1 localhost {}\n", host.id)),
        // In a container, the overlay hides the file that is mounted there.
        ("etc/resolv.conf", fs::read_to_string("/etc/resolv.conf")?),
        (
            "etc/flynn/host.json",
            format!(r#"{{"args": ["--cgroup-prefix", "{prefix}-{}"]}}"#, host.id),
        ),
    ] {
        write(host, path, &text)?;
    }
    Ok(())
}

/// Replaces a file in the host's private directories. A symbolic link there might point to a file of this machine.
fn write(host: &Host, path: &str, text: &str) -> anyhow::Result<()> {
    let path = format!("/proc/{}/root/{path}", host.init_pid());
    let new = format!("{path}.new");
    fs::write(&new, text).and_then(|()| fs::rename(&new, &path)).context(path)
}

fn generate_key(host: &Host, path: &Path) -> anyhow::Result<()> {
    host.run(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", &path.to_string_lossy()])
}

/// Starts sshd with a host name of its own, and waits until it listens.
fn start_sshd(host: &Host, key: &str, port: u16) -> anyhow::Result<Child> {
    generate_key(host, Path::new("/run/sshd.key"))?;
    write(host, "etc/authorized_keys", key)?;
    let config =
        format!("Port {port}\nHostKey /run/sshd.key\nAuthorizedKeysFile /etc/authorized_keys\n");
    write(host, "etc/sshd_config", &config)?;
    let start = r#"hostname "$0" && exec /usr/sbin/sshd -D -e -f /etc/sshd_config"#;
    let mut sshd = host.command("unshare");
    sshd.args(["--uts", "sh", "-c", start, &host.id]).stdin(Stdio::null());
    let path = host.dir.join("sshd.log");
    let child = sshd.stderr(File::create(&path)?).spawn()?;
    let log = || fs::read_to_string(&path).unwrap_or_default();
    eventually(TIMEOUT, || log().contains("Server listening").then_some(())).with_context(log)?;
    Ok(child)
}
