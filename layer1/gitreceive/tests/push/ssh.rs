//! git over SSH with OpenSSH's own client.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use controller_api::{SshLogin, SshSecret};
use kit_http::ApiError;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::access::add_tokens;
use crate::controller::{APP, Controller, NAME, until};
use crate::world::{Work, World, noise, said};

/// What the fake controller knows about SSH.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    host_key: String,
    /// The token for each fingerprint.
    tokens: BTreeMap<String, &'static str>,
    open_logins: usize,
}

pub(crate) async fn host_key(State(controller): State<Controller>) -> Json<SshSecret> {
    Json(SshSecret { secret: controller.state().ssh.host_key.clone() })
}

pub(crate) async fn login(
    State(controller): State<Controller>,
    Json(login): Json<SshLogin>,
) -> Response {
    let keys = &mut controller.state().ssh;
    let missing =
        |kind| ApiError::object_not_found("not found").with_missing_kind(kind).into_response();
    match (keys.tokens.get(&login.fingerprint), login.app.as_deref()) {
        (None, _) => missing("key"),
        (Some(_), None) => Json(SshSecret::default()).into_response(),
        (Some(token), Some(NAME)) => {
            keys.open_logins += 1;
            Json(SshSecret { secret: (*token).to_owned() }).into_response()
        }
        (Some(_), Some(_)) => missing("app"),
    }
}

pub(crate) async fn logout(State(controller): State<Controller>) -> Json<SshSecret> {
    controller.state().ssh.open_logins -= 1;
    Json(SshSecret::default())
}

struct Ssh {
    world: World,
    work: Work,
}

impl Ssh {
    async fn start(change: impl FnOnce(&mut gitreceive::Config)) -> Self {
        let world = World::start_with(&[], change).await;
        let ssh = Self { work: world.repository("work").await, world };
        add_tokens(&ssh.world);
        ssh.keygen("host", "ed25519").await;
        let read = |name| std::fs::read_to_string(ssh.work.home.join(name)).unwrap();
        ssh.world.controller.state().ssh.host_key = read("host");
        std::fs::write(ssh.work.home.join("known_hosts"), format!("flynn {}", read("host.pub")))
            .unwrap();
        ssh.add_key("deployer-token", "ed25519").await;
        ssh
    }

    /// Creates a key pair and returns its fingerprint.
    async fn keygen(&self, name: &str, kind: &str) -> String {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-N", "", "-t", kind, "-f"]).arg(self.work.home.join(name));
        let output = said(&keygen.output().await.unwrap());
        output.split_whitespace().find(|word| word.starts_with("SHA256:")).unwrap().to_owned()
    }

    /// The key's file is named like its token.
    async fn add_key(&self, token: &'static str, kind: &str) {
        let fingerprint = self.keygen(token, kind).await;
        self.world.controller.state().ssh.tokens.insert(fingerprint, token);
    }

    fn options(&self, key: &str) -> String {
        let (home, port) = (self.work.home.display(), self.world.server.addrs[1].port());
        format!(
            "-F none -p {port} -i {home}/{key} -o IdentitiesOnly=yes -o BatchMode=yes -o HostKeyAlias=flynn \
             -o StrictHostKeyChecking=yes -o UserKnownHostsFile={home}/known_hosts"
        )
    }

    fn git(&self, key: &str, args: &[&str]) -> Command {
        let mut git = self.work.command(args);
        git.env("GIT_SSH_COMMAND", format!("ssh {}", self.options(key)));
        git
    }

    async fn ssh(&self, args: &str) -> (bool, String) {
        let args = format!("{} {args}", self.options("deployer-token"));
        run(Command::new("ssh").args(args.split(' ')).stdin(Stdio::null())).await
    }
}

async fn run(command: &mut Command) -> (bool, String) {
    let done = tokio::time::timeout(Duration::from_secs(120), command.kill_on_drop(true).output());
    let done = done.await.unwrap().unwrap();
    (done.status.success(), said(&done))
}

const URL: &str = "ssh://git@127.0.0.1/demo.git";
const PUSH: [&str; 3] = ["push", URL, "master"];

#[tokio::test(flavor = "multi_thread")]
async fn openssh_pushes_and_clones_with_the_role_of_its_key() {
    let ssh = Ssh::start(|_| {}).await;
    ssh.keygen("unknown", "ed25519").await;
    ssh.add_key("viewer-token", "ecdsa").await;
    ssh.add_key("admin-token", "rsa").await;
    for (key, url, expected) in [
        ("unknown", URL, "Permission denied (publickey)"),
        ("viewer-token", URL, "this requires the role deployer"),
        ("deployer-token", "git@127.0.0.1:missing.git", "unknown app"),
    ] {
        for args in [["push", url, "master"], ["clone", url, "copy"]] {
            let (accepted, output) = run(&mut ssh.git(key, &args)).await;
            assert!(!accepted && output.contains(expected), "{key} {args:?}: {output}");
        }
    }
    assert!(ssh.world.controller.state().builds.is_empty() && ssh.world.blobs.names().is_empty());

    // It is larger than the SSH window in both directions.
    let large = noise(1, 5 << 20);
    std::fs::write(ssh.work.dir.join("large"), &large).unwrap();
    let commit = ssh.work.commit("two").await;
    let (accepted, output) = run(&mut ssh.git("deployer-token", &PUSH)).await;
    assert!(accepted && output.contains("remote: =====> Application deployed"), "{output}");
    assert_eq!(ssh.world.controller.state().releases[0]["meta"]["git.commit"], commit);
    assert!(crate::builds::finished(&ssh.world).await.1.ends_with("Application deployed\n"));
    let calls = ssh.world.controller.snapshot().accounts.calls;
    assert!(calls.contains(&format!("POST /apps/{APP}/deploy-build deployer-token")), "{calls:?}");
    let (accepted, output) = run(&mut ssh.git("deployer-token", &PUSH)).await;
    assert!(accepted && output.contains("Everything up-to-date"), "{output}");
    let (cloned, output) = run(&mut ssh.git("admin-token", &["clone", URL, "../copy"])).await;
    assert!(
        cloned && std::fs::read(ssh.work.dir.join("../copy/large")).unwrap() == large,
        "{output}"
    );

    ssh.world.controller.state().plan.exit = 1;
    ssh.work.commit("three").await;
    let (accepted, output) = run(&mut ssh.git("deployer-token", &PUSH)).await;
    assert!(!accepted && output.contains("pre-receive hook declined"), "{output}");
    until("the tokens are revoked", || ssh.world.controller.state().ssh.open_logins == 0).await;
    ssh.world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn there_is_no_shell_and_no_forwarding() {
    let ssh = Ssh::start(|_| {}).await;
    let own_port = ssh.world.server.addr();
    for (args, expected) in [
        ("git@127.0.0.1".to_owned(), "offers only git push"),
        ("git@127.0.0.1 id".to_owned(), "offers only git push"),
        ("-tt git@127.0.0.1".to_owned(), "PTY allocation request failed"),
        ("-s git@127.0.0.1 sftp".to_owned(), "subsystem request failed"),
        (format!("-W {own_port} git@127.0.0.1"), "administratively prohibited"),
        (
            format!("-N -o ExitOnForwardFailure=yes -R 0:{own_port} git@127.0.0.1"),
            "forwarding failed",
        ),
        ("-o PubkeyAuthentication=no git@127.0.0.1".to_owned(), "Permission denied (publickey)"),
    ] {
        let (succeeded, output) = ssh.ssh(&args).await;
        assert!(!succeeded && output.contains(expected), "{args}: {output}");
    }
    let mut keys = String::new();
    for number in 0..14 {
        ssh.keygen(&format!("key{number}"), "ed25519").await;
        keys += &format!("key{number} -i {}/", ssh.work.home.display());
    }
    let (accepted, output) = run(&mut ssh.git(&format!("{keys}deployer-token"), &PUSH)).await;
    assert!(!accepted && ssh.world.controller.state().builds.is_empty(), "{output}");
    ssh.world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_the_key_or_the_role_stops_a_push() {
    let ssh = Ssh::start(|_| {}).await;
    ssh.world.controller.hold.send_replace(true);
    for (number, role) in [None, Some(controller_api::Role::Viewer)].into_iter().enumerate() {
        add_tokens(&ssh.world);
        let mut push = ssh.git("deployer-token", &PUSH);
        let revoke = async {
            let state = || ssh.world.controller.state();
            until("the build runs", || state().builds.get(number).is_some_and(|it| it.is_fed))
                .await;
            match role {
                None => state().accounts.tokens.remove("deployer-token"),
                Some(_) => state().accounts.tokens.insert("deployer-token", role),
            };
            until("the build is stopped", || !state().builds[number].signals.is_empty()).await;
        };
        let ((accepted, output), ()) = tokio::join!(run(&mut push), revoke);
        assert!(!accepted && output.contains("was stopped"), "{output}");
    }
    assert!(ssh.world.controller.state().releases.is_empty());
    ssh.world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_are_closed_and_lock_nobody_out() {
    let closed = async |mut idle: TcpStream| {
        let mut received = Vec::new();
        drop(
            tokio::time::timeout(Duration::from_secs(50), idle.read_to_end(&mut received))
                .await
                .unwrap(),
        );
    };
    let ssh = Ssh::start(|config| config.limits.ssh_connections = 2).await;
    let oldest = TcpStream::connect(ssh.world.server.addrs[1]).await.unwrap();
    let _other = TcpStream::connect(ssh.world.server.addrs[1]).await.unwrap();
    let (listed, output) = run(&mut ssh.git("deployer-token", &["ls-remote", URL])).await;
    assert!(listed, "{output}");
    closed(oldest).await;
    ssh.world.stop().await;

    let ssh = Ssh::start(|config| config.limits.ssh_handshake = Duration::from_millis(100)).await;
    closed(TcpStream::connect(ssh.world.server.addrs[1]).await.unwrap()).await;
    ssh.world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_that_holds_its_connections_locks_no_other_team_out() {
    let ssh = Ssh::start(|config| config.limits.ssh_connections = 1).await;
    let role = Some(controller_api::Role::Deployer);
    ssh.world.controller.state().accounts.tokens.insert("blue-token", role);
    ssh.add_key("blue-token", "ed25519").await;
    let args = format!("{} git@127.0.0.1 git-upload-pack demo.git", ssh.options("deployer-token"));
    let mut command = Command::new("ssh");
    command.args(args.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut held = command.spawn().unwrap();
    held.stdout.as_mut().unwrap().read_u8().await.unwrap();
    let (accepted, output) = run(&mut ssh.git("deployer-token", &PUSH)).await;
    assert!(!accepted && output.contains("the server is busy"), "{output}");
    let (accepted, output) = run(&mut ssh.git("blue-token", &PUSH)).await;
    assert!(accepted, "{output}");
    held.kill().await.unwrap();
    ssh.world.stop().await;
}
