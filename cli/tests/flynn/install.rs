//! `flynn install` with a scripted `ssh`. The steps on real hosts are in tests/cluster/tests/cluster/install.rs.

use std::fs;
use std::path::PathBuf;

use sha2::{Digest as _, Sha256};

use crate::controller::Controller;
use crate::invocation::{CommandOutput, TestUser};

const PACKAGE: &str = "!<arch>\ndebian-binary and the rest";
const PIN: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
const MEMBER: &str = "domain=shop.localhost peer-ips=10.0.0.2,10.0.0.1,10.0.0.3 has-state=yes";

/// A user with a package, and the suitable hosts `h1` to `h9` at 10.0.0.1 to 10.0.0.9.
struct Laptop(TestUser);

impl Laptop {
    fn new() -> Self {
        let mut user = TestUser::new();
        user.environment.path = Some(user.home.path().into());
        let laptop = Self(user);
        let ssh = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs/ssh");
        std::os::unix::fs::symlink(ssh, laptop.path("ssh")).expect("a link");
        laptop.write("flynn.deb", PACKAGE);
        (1..=9).for_each(|number| laptop.host(number, ""));
        laptop
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.home.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a writable home");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Sets the facts that a step reports. They are separated by spaces, and `~` is a space within one.
    fn respond(&self, step: &str, facts: &str) {
        let lines =
            facts.split_whitespace().map(|fact| format!("flynn:{}\n", fact.replace('~', " ")));
        self.write(&format!("{step}.out"), &lines.collect::<String>());
    }

    /// `facts` take precedence over those of an empty host, which has WireGuard unless they contain `old-kernel`.
    fn host(&self, n: u8, facts: &str) {
        let wireguard = if facts.contains("old-kernel") { "" } else { "has-wireguard=yes" };
        let empty =
            format!("machine={n} hostname=host{n} default-address=10.0.0.{n} address=10.0.0.{n}");
        self.respond(&format!("h{n}.inspect"), &format!("{facts} {empty} {wireguard}"));
        let sources: String =
            (1..=9).map(|peer| format!("source-10.0.0.{peer}=10.0.0.{n} ")).collect();
        self.respond(&format!("h{n}.probe"), &format!("{facts} {sources}"));
    }

    async fn install(&self, words: &str) -> CommandOutput {
        self.write("log", "");
        self.0.flynn(&format!("install --domain shop.localhost {words}")).await
    }

    /// The calls of the last run that may change a host.
    fn changes(&self) -> Vec<String> {
        let is_check = |line: &&str| {
            ["|begun", "|inspect|", "|probe|", "|releases"].iter().any(|it| line.contains(it))
        };
        self.read("log").lines().filter(|line| !is_check(line)).map(str::to_owned).collect()
    }

    /// Expects exactly these problems, each given by its beginning.
    async fn is_refused(&self, words: &str, problems: &[&str]) {
        let output = self.install(words).await;
        let (_, list) = output.err.split_once("so nothing was changed:\n").expect(&output.err);
        let lines: Vec<_> = list.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        assert_eq!((output.status, lines.len()), (1, problems.len()), "{list}");
        assert!(lines.iter().zip(problems).all(|(line, start)| line.starts_with(start)), "{list}");
        assert_eq!(self.changes(), [""; 0]);
    }
}

#[tokio::test]
async fn invalid_arguments_start_no_connection() {
    let laptop = Laptop::new();
    laptop.write("notes.txt", "text");
    laptop.0.write_rc(
        "[[cluster]]\nName = \"work\"\nControllerURL = \"https://controller.work.test\"\n",
    );
    for (words, message) in [
        (
            "h1 h2",
            "a cluster of two hosts stops when either fails\nhint: name one host, or at least three",
        ),
        ("-- -oProxyCommand=x", "invalid host \"-oProxyCommand=x\""),
        ("h1~h2", "invalid host \"h1 h2\""),
        ("h1,h2,h3", "invalid host \"h1,h2,h3\""),
        ("root@h1:22", "ssh://[USER@]HOST:PORT"),
        ("''", "invalid host \"\""),
        ("--peer-ips 10.0.0.1 h1 h2 h3", "one address per host: expected 3, got 1"),
        ("--package notes.txt h1", "notes.txt is not a Debian package"),
        ("--package missing.deb h1", "missing.deb: No such file"),
        ("--name work h1", "cluster \"work\" already exists in ~/.flynnrc"),
    ] {
        let output = laptop.install(words).await;
        assert!(output.status == 1 && output.err.contains(message), "{words}: {output:?}");
        assert_eq!(laptop.read("log"), "", "{words}");
    }
    fs::remove_file(laptop.path("ssh")).unwrap();
    assert!(laptop.install("h1").await.err.starts_with("error: ssh was not found"));
}

#[tokio::test]
async fn every_unsuitable_host_is_named_before_any_change() {
    let laptop = Laptop::new();
    laptop.host(1, "unreachable-10.0.0.5=timed~out unreachable-10.0.0.6=timed~out");
    laptop.write("h2.err", "255\nssh: connect to host h2 port 22: Connection refused\n");
    laptop.write("h3.err", "1\nsudo: a password is required\n");
    laptop.host(4, "machine=1");
    laptop.host(5, "problem=port~80~is~in~use problem=too~little~memory source-10.0.0.1=10.1.0.5");
    // The daemon will open its ports in this host's firewall.
    laptop.host(6, "hostname=host-1 has-firewall=yes");
    laptop.host(7, "domain=other.test problem=port~1113~is~in~use");
    laptop.host(8, "has-state=yes");
    laptop.host(9, "default-address=203.0.113.9 address=203.0.113.9");
    let problems = [
        "h2: cannot connect: ssh: connect to host h2 port 22: Connection refused",
        "h3: cannot run bash as root (sudo: a password is required)",
        "h4: it is the same machine as h1",
        "h5: port 80 is in use",
        "h5: too little memory",
        "h6: its host name host-1 gives the same host ID as that of h1",
        "h7: it belongs to the cluster other.test: to continue or connect, pass --domain other.test",
        "h8: it belongs to another cluster",
        "h9: it has public and private addresses",
        "h1: it cannot reach h5 at 10.0.0.5 (timed out)",
        "h5: it has no route to h1 at 10.0.0.1 from 10.0.0.5",
    ];
    laptop.is_refused("--package flynn.deb h1 h2 h3 h4 h5 h6 h7 h8 h9", &problems).await;

    let problem = "h9: no interface has the address 10.0.0.7: choose one of 203.0.113.9, 10.0.0.9";
    laptop.is_refused("--package flynn.deb --peer-ips 10.0.0.7 h9", &[problem]).await;
    laptop.is_refused("h9", &["h9: Flynn is not installed: pass --package"]).await;
    let output = laptop.install("--check --package flynn.deb --peer-ips 10.0.0.9 h9").await;
    let lines = [
        "2| Checking h9",
        "2|   h9: host9 at 10.0.0.9",
        "2| warning: flynn-build_VERSION_amd64.deb is not in the directory of --package: the installation fails on hosts that lack it",
        "2| The hosts passed the checks. The package and the job network were not checked.",
    ];
    TestUser::check(&output, 0, &lines);
    assert_eq!(laptop.changes(), [""; 0]);
}

#[tokio::test]
async fn hosts_and_package_must_have_one_architecture() {
    let laptop = Laptop::new();
    laptop.write("flynn_1_amd64.deb", PACKAGE);
    laptop.write("flynn_1_arm64.deb", PACKAGE);
    (1..=3).for_each(|number| laptop.host(number, "architecture=arm64"));
    laptop.host(4, "architecture=amd64");
    let mixed = "h4: it is amd64, but h1 is arm64: use hosts of one architecture";
    laptop.is_refused("--package flynn_1_arm64.deb h1 h4 h3", &[mixed]).await;
    let pass = "pass --package flynn_VERSION_arm64.deb";
    let foreign = format!("h1: it is arm64, but the package is for amd64: {pass}");
    laptop.is_refused("--package flynn_1_amd64.deb h1", &[foreign.as_str()]).await;
    let missing = format!("h1: Flynn is not installed: {pass}");
    laptop.is_refused("h1", &[missing.as_str()]).await;
    let output = laptop.install("--check --package flynn_1_arm64.deb h1 h2 h3").await;
    let warning = "warning: flynn-build_VERSION_arm64.deb is not in";
    assert!(output.status == 0 && output.err.contains(warning), "{output:?}");
}

#[tokio::test]
async fn existing_clusters_are_protected() {
    let laptop = Laptop::new();
    (1..=4).for_each(|number| laptop.host(number, "version=1"));
    laptop.host(5, "version=2");
    laptop.is_refused("h1 h2 h5", &["h5: it has version 2, but h1 has 1"]).await;
    laptop.host(5, "version=1 host-id=host1");
    laptop.is_refused("h1 h2 h5", &["h5: it has the host ID host1, as h1 has"]).await;

    laptop.host(1, &format!("{MEMBER} version=1 runs-discoverd=yes"));
    let other = "h1: it belongs to the cluster of 10.0.0.2,10.0.0.1,10.0.0.3";
    laptop.is_refused("h1", &[other]).await;
    laptop.is_refused("h1 h2 h4", &[other]).await;
    laptop
        .is_refused("h1 h2 h3", &["h1: it belongs to a running cluster that h2 is not part of"])
        .await;

    laptop.host(1, "domain=shop.localhost version=1");
    laptop.is_refused("h1 h2 h3", &["h1: it belongs to a cluster that began with one host"]).await;
    laptop
        .is_refused("--package flynn.deb h1", &["h1: it was installed from another package (1)"])
        .await;

    let rc = "[[cluster]]\nName = \"old\"\nKey = \"k\"\nControllerURL = \"https://controller.shop.localhost\"\n";
    laptop.0.write_rc(rc);
    let output = laptop.install("h2").await;
    assert!(output.err.contains("\"old\" in ~/.flynnrc already has the domain"), "{output:?}");
    assert_eq!((laptop.changes(), laptop.0.read_rc()), (Vec::new(), rc.to_owned()));
}

#[tokio::test]
async fn installation_continues_from_the_state_of_the_hosts() {
    let (laptop, checksum) = (Laptop::new(), hex::encode(Sha256::digest(PACKAGE)));
    laptop.host(1, &format!("{MEMBER} version=1 checksum={checksum}"));
    laptop.respond("h2.prepare", "file=/upload.deb size=8");
    laptop.respond("h3.prepare", "file=/upload.deb size=0");
    laptop.write("h3.install.err", "1\nerror: no \x1b[31mluck\n");
    let words = "--package flynn.deb --email o'hara~$(id)@shop.test h1 h2 h3";
    let output = laptop.install(words).await;
    let end = "  h3: error: no  [31mluck\nerror: the installation failed on h3\n\
               hint: fix the problem shown above, then run the command again to continue\n";
    assert!(output.status == 1 && output.err.ends_with(end), "{output:?}");
    assert_eq!([laptop.read("h2.dd.in"), laptop.read("h3.dd.in")], [&PACKAGE[8..], PACKAGE]);

    // This server does not speak TLS, so the cluster is unreachable, as it is before DNS is set up.
    let server = Controller::start().await;
    let port = server.url.rsplit(':').next().unwrap();
    let add =
        format!("cluster-add=flynn~cluster~add~-p~{PIN}~default~shop.localhost:{port}~SECRET");
    laptop
        .respond("h2.access", &format!("{add} ca=one ca=two setup-link=https://dashboard/setup#x"));
    laptop.respond("h3.prepare", "");
    fs::remove_file(laptop.path("h3.install.err")).unwrap();
    let output = laptop.install(words).await;
    assert_eq!(
        (output.status, output.out.as_str()),
        (0, "https://dashboard/setup#x\n"),
        "{output:?}"
    );
    assert!(
        output.err.contains("hint: point shop.localhost and *.shop.localhost to"),
        "{output:?}"
    );
    assert!(!output.err.contains("SECRET") && !laptop.read("log").contains("SECRET"));
    let install = "install|--domain=shop.localhost|--peer-ips=10.0.0.2,10.0.0.1,10.0.0.3|\
                   --email=o'hara $(id)@shop.test";
    let expected = [
        format!("h2|prepare|{checksum}"),
        "h2|dd|of=/upload.deb|seek=8|oflag=seek_bytes|conv=notrunc|bs=1M|status=none".to_owned(),
        format!("h2|unpack|{checksum}"),
        format!("h3|prepare|{checksum}"),
        "h2|wireguard".to_owned(),
        "h1|wireguard".to_owned(),
        "h3|wireguard".to_owned(),
        format!("h1|{install}"),
        format!("h3|{install}"),
        format!("h2|{install}"),
        "h2|access".to_owned(),
    ];
    assert_eq!(laptop.changes(), expected);
    let rc = laptop.0.read_rc();
    assert!(
        rc.contains("default = \"default\"") && rc.contains("SECRET") && rc.contains(PIN),
        "{rc}"
    );
    assert_eq!(laptop.read(".flynn/ca-certs/default.pem"), "one\ntwo\n");
}

#[tokio::test]
async fn keys_are_exchanged_before_any_daemon_starts() {
    let laptop = Laptop::new();
    let public = "--public-ips 203.0.113.1,203.0.113.2,203.0.113.3 h1 h2 h3";
    for number in 1..=3 {
        laptop.host(number, "version=1 has-wireguard=yes");
        laptop.respond(&format!("h{number}.wireguard"), &format!("wireguard-key=k{number}"));
    }
    let install = "h2|install|--domain=shop.localhost|--peer-ips=10.0.0.1,10.0.0.2,10.0.0.3";
    laptop.install("--no-encryption h1 h2 h3").await;
    assert_eq!(laptop.changes()[0], format!("{install}|--no-encryption"));

    laptop.host(1, "version=1 has-wireguard=yes unreachable-10.0.0.2=timed~out");
    laptop.install(public).await;
    let peers = "10.0.0.1:203.0.113.1:k1,10.0.0.2:203.0.113.2:k2,10.0.0.3:203.0.113.3:k3";
    let start = format!("{install}|--wireguard-peers={peers}");
    let expected = ["h1|wireguard|key", "h2|wireguard|key", "h3|wireguard|key", &start];
    assert_eq!(laptop.changes()[..4], expected);

    laptop.host(1, "version=1 old-kernel=yes");
    laptop.is_refused(public, &["h1: its kernel has no WireGuard, which"]).await;
    laptop.is_refused("h1 h2 h3", &["h1: its kernel has no WireGuard: use Linux 5.6"]).await;
    laptop.install("--no-encryption h1 h2 h3").await;
    assert_eq!(laptop.changes()[0], format!("{install}|--no-encryption"));
    assert_eq!(laptop.install("--check h1").await.status, 0);

    laptop.host(1, &format!("{MEMBER} version=1 has-wireguard=yes wireguard-key=k1"));
    let begun = "h1: its installation began with encryption";
    laptop.is_refused("--no-encryption h1 h2 h3", &[begun]).await;

    // Only h1 was started, so it has no tunnel to the others yet.
    let started = "version=1 has-wireguard=yes wireguard-key=k1 unreachable-10.0.0.2=timed~out";
    laptop.host(1, &format!("{MEMBER} {started}"));
    let output = laptop.install("h1 h2 h3").await;
    let is_continued = laptop.changes().iter().any(|line| line.contains("|--wireguard-peers="));
    assert!(is_continued, "{output:?}");
}

#[tokio::test]
async fn hosts_download_the_same_release() {
    let mut laptop = Laptop::new();
    laptop.0.environment.release_sources = Some("URIs: it's\r\nSigned-By:\n key");
    let offer = |releases: &str| {
        (1..=3).for_each(|number| laptop.respond(&format!("h{number}.releases"), releases));
    };
    let downloads = async || {
        let output = laptop.install("h1 h2 h3").await;
        assert_eq!(output.status, 0, "{output:?}");
        let changes = laptop.changes();
        changes.into_iter().filter(|it| it.contains("|release|")).collect::<Vec<_>>().join(" ")
    };
    offer("release=3 release=dev release=1");
    assert_eq!(downloads().await, "h1|release|dev h2|release|dev h3|release|dev");
    offer("release=3 release=1");
    assert_eq!(downloads().await, "h1|release|3 h2|release|3 h3|release|3");

    // An interrupted installation keeps its version.
    laptop.host(2, "version=1");
    laptop.host(3, "version=1 pending-version=1");
    assert_eq!(downloads().await, "h1|release|1 h3|release|1");

    // bash must receive the script and the source unchanged.
    let input = laptop.read("h1.release.in");
    let variables = input.split_once(include_str!("../../../script/preflight.sh")).unwrap().0;
    let print = format!("{variables}\nprintf %s \"$download_script$release_sources\"");
    let printed = std::process::Command::new("bash").args(["-c", &print]).output().unwrap().stdout;
    let script = include_str!("../../../packaging/download.sh");
    assert_eq!(
        String::from_utf8(printed).unwrap(),
        format!("{script}URIs: it's\nSigned-By:\n key")
    );

    laptop.respond("h1.releases", "release=3");
    laptop.write("h3.releases.err", "1\nerror: cannot read the list of releases\n");
    let problems =
        ["h1: its release source has no version 1", "h3: it cannot read the release source"];
    laptop.is_refused("h1 h2 h3", &problems).await;

    (1..=3).for_each(|number| laptop.host(number, "version=0"));
    assert_eq!(downloads().await, "");
    assert!(!laptop.read("log").contains("|releases"));
}

#[tokio::test]
async fn trial_domain_has_the_address_that_ssh_connects_to() {
    let mut laptop = Laptop::new();
    laptop.host(1, "version=1");
    laptop.respond("h1.begun", "default-address=10.0.0.1");
    let domain = async |laptop: &Laptop, words: &str, input: &str| {
        laptop.write("log", "");
        let output = laptop.0.flynn_answering(&format!("install --check {words}"), input).await;
        let log = laptop.read("log");
        let inspected = log.split_once("|inspect|").and_then(|(_, rest)| rest.split('|').next());
        inspected.map_or(output.err, str::to_owned)
    };
    assert!(domain(&laptop, "h1", "\n").await.contains("pass --domain, or --trial-domain"));
    assert_eq!(domain(&laptop, "--trial-domain h1", "").await, "10-0-0-1.sslip.io");
    laptop.write("h1.config", "user root\r\nhostname 203.0.113.7\r\nport 22\r\n");
    assert_eq!(domain(&laptop, "--trial-domain h1", "").await, "203-0-113-7.sslip.io");
    assert_eq!(domain(&laptop, "--trial-domain=192.0.2.9 h1", "").await, "192-0-2-9.sslip.io");

    laptop.0.environment.reads_from_terminal = true;
    assert_eq!(domain(&laptop, "h1", "\n").await, "203-0-113-7.sslip.io");
    assert_eq!(domain(&laptop, "h1", "192.0.2.9\n").await, "192-0-2-9.sslip.io");
    assert_eq!(domain(&laptop, "h1", "shop.test\r\n").await, "shop.test");
    assert!(domain(&laptop, "h1", "").await.contains("unexpected end of input"));

    laptop.respond("h3.begun", "domain=192-0-2-3.sslip.io");
    assert_eq!(domain(&laptop, "--trial-domain h1 h2 h3", "").await, "192-0-2-3.sslip.io");
}

/// Writes a backup of `shop.localhost` with the ports 8080 and 443, and returns its checksum.
fn write_backup(laptop: &Laptop, name: &str) -> String {
    let apps = serde_json::json!({
        "controller": {"release": {"env": {"DEFAULT_ROUTE_DOMAIN": "shop.localhost"}}},
        "router": {"release": {"env": {"DEFAULT_HTTP_PORT": "8080"}}},
    });
    let file = fs::File::create(laptop.path(name)).expect("a writable home");
    let mut writer = kit_backup::Writer::begin(file, "x", 0, name).expect("a writer");
    writer.add("flynn.json", apps.to_string().as_bytes()).expect("an entry");
    writer.finish().expect("a backup");
    kit_backup::Backup::open(&laptop.path(name)).and_then(|it| it.checksum()).expect("a checksum")
}

#[tokio::test]
async fn a_bad_backup_or_an_occupied_host_changes_nothing() {
    let laptop = Laptop::new();
    write_backup(&laptop, "good.tar");
    let good = fs::read(laptop.path("good.tar")).unwrap();
    fs::write(laptop.path("cut.tar"), &good[..good.len() / 2]).unwrap();
    laptop.write("secret.tar", "age-encryption.org/v1\n");
    laptop.host(1, "version=1");
    for (words, message) in [
        ("--from-backup cut.tar", "the backup is truncated"),
        ("--from-backup missing.tar", "missing.tar: No such file"),
        (
            "--from-backup secret.tar",
            "is encrypted: pass the file with its private key with --identity",
        ),
        ("--from-backup .", "there is no backup in"),
        ("--from-backup good.tar --domain other.test", "the backup has the domain shop.localhost"),
        ("--hold --domain shop.localhost", "--from-backup"),
        ("", "--domain"),
    ] {
        let output = laptop.0.flynn(format!("install h1 {words}").trim()).await;
        assert!(output.status != 0 && output.err.contains(message), "{words}: {output:?}");
        assert_eq!(laptop.changes(), [""; 0]);
    }
    for backup in ["", "backup=another"] {
        laptop.host(1, &format!("version=1 domain=shop.localhost has-bootstrap=yes {backup}"));
        let problem = "h1: it belongs to a cluster that was not restored from this backup";
        laptop.is_refused("--from-backup good.tar h1", &[problem]).await;
    }
}

#[tokio::test]
async fn a_restore_continues_with_its_backup_and_keeps_the_original_in_the_config() {
    let laptop = Laptop::new();
    let [first, newer] =
        [1, 2].map(|day| format!("flynn-backup-2026-01-0{day}_030000-aaaaaaaa.tar"));
    let checksum = write_backup(&laptop, &first);
    write_backup(&laptop, &newer);
    (1..=3).for_each(|number| laptop.host(number, "version=1"));
    laptop.host(2, &format!("{MEMBER} version=1 has-bootstrap=yes backup={checksum}"));
    laptop.respond("h2.begun", &format!("backup-name={first}"));
    let rc = "[[cluster]]\nName = \"old\"\nKey = \"k\"\nControllerURL = \"https://controller.shop.localhost\"\n";
    laptop.0.write_rc(rc);
    let add = format!("cluster-add=flynn~cluster~add~-p~{PIN}~default~shop.localhost~SECRET");
    laptop.respond("h2.access", &format!("{add} held=yes"));

    let output = laptop.0.flynn("install --from-backup . --hold h1 h2 h3").await;
    assert!(output.status == 0 && output.err.contains("as root on h2"), "{output:?}");
    let options = "--domain=shop.localhost|--peer-ips=10.0.0.2,10.0.0.1,10.0.0.3|--http-port=8080|--https-port=443";
    let expected = [
        format!("h1|install|{options}"),
        format!("h3|install|{options}"),
        format!("h2|restore|--backup-name={first}|{options}|--hold"),
        "h2|access".to_owned(),
    ];
    assert_eq!(laptop.changes(), expected);
    let input = fs::read(laptop.path("h2.restore.in")).unwrap();
    assert!(input.ends_with(&[b"esac\n", &*fs::read(laptop.path(&first)).unwrap()].concat()));

    laptop.respond("h2.access", &add);
    laptop.write("h2.restore.err", "1\nerror: some data was not restored\n");
    let output = laptop.0.flynn("install --from-backup . h1 h2 h3").await;
    for text in ["some data was not restored", "another port, key or TLS pin", "Flynn is restored"]
    {
        assert!(output.status == 1 && output.err.contains(text), "{output:?}");
    }
    assert_eq!(laptop.0.read_rc(), rc);
}

/// Ubuntu's AppArmor profile denies `wg` all files outside /etc/wireguard, also as its input or output.
#[test]
fn the_wireguard_key_passes_only_through_pipes() {
    const WG: &str = r#"wg() {
      [ -p /dev/stdout ] && [ ! -f /dev/stdin ] || return 1
      if [ "$1" = genkey ]; then echo private; else sed s/private/public/; fi
    }"#;
    let dir = tempfile::tempdir().unwrap();
    let steps = include_str!("../../src/commands/install/host.sh")
        .replace("data_dir=/var/lib/flynn", "data_dir=$PWD")
        .replace("program=/usr/bin/flynn-host", "program=true");
    let mut bash = std::process::Command::new("bash");
    bash.args(["-c", &format!("{WG}\n{steps}"), "-", "wireguard", "key"]);
    let output = bash.current_dir(dir.path()).output().unwrap();
    assert_eq!(output.stdout, b"flynn:wireguard-key=public\n", "{output:?}");
    let key = std::fs::read_to_string(dir.path().join("wireguard-install.key")).unwrap();
    assert_eq!(key, "private\n");
}
