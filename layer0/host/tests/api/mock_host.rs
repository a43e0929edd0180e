//! A host with a mock network, whose supervisors are threads of this process.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

use host_api::{
    EncryptionMode, EncryptionSeed, Event, EventKind, HostClient, Job, JobEvents, Mountspec,
    PeerList,
};
use host_container::protocol::{
    ClientFrame, Decoder, ExitRecord, JobSpec, Notice, Order, SOCKET_NAME, SPOOL_NAME,
    ServiceReport, State, StateReport, Stream, SupervisorFrame,
};
use host_image::{Form, LayerStore};
use host_network::{EncryptionError, JobNetwork, JobRequest, NetworkError, Restored, Subnet};
use kit_ids::JobId;
use kit_tasks::Tasks;
use tokio::sync::oneshot;

/// Time limit for waits, long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Address of the bridge, in the test that has one.
pub(crate) const BRIDGE: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 1);
pub(crate) const JOB_IP: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 9);

/// A mock network, which gives every job the same address.
#[derive(Debug, Default)]
struct MockNetwork {
    known_hosts: Mutex<Vec<Ipv4Addr>>,
    guarded: Mutex<Option<String>>,
    wireguard: Mutex<(EncryptionMode, PeerList)>,
}

#[async_trait::async_trait]
impl host::NetworkDriver for MockNetwork {
    async fn configure(&self, _: Subnet, _: u32) -> Result<(), NetworkError> {
        Ok(())
    }
    async fn attach_job(&self, _: JobRequest) -> Result<JobNetwork, NetworkError> {
        Ok(JobNetwork {
            netns: PathBuf::from("/proc/self/ns/net"),
            ip: JOB_IP,
            prefix_len: 24,
            gateway: BRIDGE,
            mac: String::new(),
            veth: String::new(),
            mtu: 1500,
        })
    }
    async fn detach_job(&self, _: &JobId) -> Result<(), NetworkError> {
        Ok(())
    }
    async fn restore(&self, _: &BTreeSet<JobId>) -> Result<Restored, NetworkError> {
        Ok(Restored::default())
    }
    async fn set_known_hosts(&self, hosts: Vec<Ipv4Addr>) -> Result<(), NetworkError> {
        *self.known_hosts.lock().unwrap() = hosts;
        Ok(())
    }
    async fn guard_joined_network(&self, network: host_network::Block) -> Result<(), NetworkError> {
        *self.guarded.lock().unwrap() = Some(network.to_string());
        Ok(())
    }
    async fn set_overlay(&self, _: host_network::Overlay) -> Result<(), NetworkError> {
        Ok(())
    }
    async fn peer_list(&self) -> (EncryptionMode, PeerList) {
        self.wireguard.lock().unwrap().clone()
    }
    async fn merge_peers(&self, list: PeerList) -> Result<PeerList, EncryptionError> {
        let mut state = self.wireguard.lock().unwrap();
        state.1.merge(list);
        Ok(state.1.clone())
    }
    async fn import_seed(&self, seed: EncryptionSeed) -> Result<(), EncryptionError> {
        *self.wireguard.lock().unwrap() = (seed.mode, seed.peers);
        Ok(())
    }
}

/// Supervisors whose program is its arguments: `say TEXT`, `lose TEXT`, `exit N`, `kill SIGNAL`, `wait` for a
/// signal, have a `problem TEXT` with its service, `hang up` on all connections, `meet` the test, or
/// `exit unreported N`, of which only new connections learn. `read` meets the test after the first input, and exits at its end.
/// With `down TEXT` first, its service has that problem from the start.
#[derive(Clone, Debug)]
pub(crate) struct Supervisors {
    meeting: Arc<Barrier>,
    started: Arc<Mutex<Vec<JobSpec>>>,
    /// If set, it receives the next job's socket, and no supervisor starts for it.
    withheld: Arc<Mutex<Option<oneshot::Sender<UnixListener>>>>,
}

impl host::Launcher for Supervisors {
    fn launch(&self, spec: &JobSpec) -> std::io::Result<Option<std::process::Child>> {
        self.started.lock().unwrap().push(spec.clone());
        let socket = spec.job_dir.join(SOCKET_NAME);
        kit_atomic_file::unless_missing(std::fs::remove_file(&socket))?;
        let listener = UnixListener::bind(socket)?;
        if let Some(test) = self.withheld.lock().unwrap().take() {
            test.send(listener).unwrap();
            return Ok(None);
        }
        let (spec, meeting) = (spec.clone(), self.meeting.clone());
        std::thread::spawn(move || Supervisor::new(spec, meeting).run(&listener));
        Ok(None)
    }
}

impl Supervisors {
    fn new() -> Self {
        let meeting = Arc::new(Barrier::new(2));
        Self { meeting, started: Arc::default(), withheld: Arc::default() }
    }

    /// Waits until a program is at its step `meet`.
    pub(crate) async fn meet(&self) {
        let meeting = self.meeting.clone();
        tokio::task::spawn_blocking(move || meeting.wait()).await.unwrap();
    }

    pub(crate) fn specs(&self) -> Vec<JobSpec> {
        self.started.lock().unwrap().clone()
    }

    pub(crate) fn withhold_next(&self) -> oneshot::Receiver<UnixListener> {
        let (sender, socket) = oneshot::channel();
        *self.withheld.lock().unwrap() = Some(sender);
        socket
    }
}

struct Shared {
    state: State,
    output: Vec<u8>,
    /// The output before this offset was dropped.
    start: usize,
    stdin_bytes: u64,
    has_stdin_ended: bool,
    exit: Option<End>,
    signal: Option<i32>,
    /// Why the service is not up, and whether that was reported to the daemon.
    problem: (Option<String>, bool),
    /// All connections, and whether they get state changes in order with the output.
    connections: Vec<(Arc<Mutex<UnixStream>>, bool)>,
}

/// Exit code or signal.
#[derive(Clone, Copy)]
struct End(Option<i32>, Option<i32>);

struct Supervisor {
    started: u64,
    spec: JobSpec,
    meeting: Arc<Barrier>,
    shared: Arc<(Mutex<Shared>, std::sync::Condvar)>,
}

impl Supervisor {
    fn new(spec: JobSpec, meeting: Arc<Barrier>) -> Self {
        let shared = Shared {
            state: State::Ready,
            output: Vec::new(),
            start: 0,
            stdin_bytes: 0,
            has_stdin_ended: false,
            exit: None,
            signal: None,
            problem: (
                spec.args.first().is_some_and(|it| it == "down").then(|| spec.args[1].clone()),
                true,
            ),
            connections: Vec::new(),
        };
        let shared = Arc::new((Mutex::new(shared), std::sync::Condvar::new()));
        Self { started: unix_now(), spec, meeting, shared }
    }

    fn run(self, listener: &UnixListener) {
        let this = Arc::new(self);
        let program = this.clone();
        std::thread::spawn(move || program.program());
        loop {
            let Ok((stream, _)) = listener.accept() else { return };
            if !this.spec.job_dir.exists() {
                return;
            }
            let this = this.clone();
            std::thread::spawn(move || this.serve(stream));
        }
    }

    fn program(&self) {
        let (shared, changed) = &*self.shared;
        let ready = shared.lock().unwrap();
        drop(changed.wait_while(ready, |shared| shared.state == State::Ready).unwrap());
        for step in self.spec.args.chunks(2) {
            match (step[0].as_str(), step.get(1)) {
                ("say", Some(text)) => {
                    self.spool(text);
                    shared.lock().unwrap().output.extend_from_slice(text.as_bytes());
                    changed.notify_all();
                }
                ("lose", Some(text)) => {
                    let mut shared = shared.lock().unwrap();
                    shared.output.extend_from_slice(text.as_bytes());
                    shared.start = shared.output.len();
                }
                ("exit", Some(status)) => self.end(End(Some(status.parse().unwrap()), None)),
                ("exit unreported", Some(status)) => {
                    self.record_end(End(Some(status.parse().unwrap()), None));
                }
                ("down", _) => {}
                ("meet", _) => {
                    self.meeting.wait();
                }
                ("kill", Some(signal)) => self.end(End(None, Some(signal.parse().unwrap()))),
                ("problem", Some(text)) => {
                    let text = Some(text.clone()).filter(|text| !text.is_empty());
                    shared.lock().unwrap().problem = (text, false);
                    changed.notify_all();
                    let reported = |shared: &mut Shared| !shared.problem.1;
                    drop(changed.wait_while(shared.lock().unwrap(), reported).unwrap());
                }
                ("hang up", _) => {
                    for (connection, _) in shared.lock().unwrap().connections.drain(..) {
                        // Some connections are closed already.
                        drop(connection.lock().unwrap().shutdown(std::net::Shutdown::Both));
                    }
                }
                ("read", _) => {
                    let is_empty = |shared: &mut Shared| shared.stdin_bytes == 0;
                    drop(changed.wait_while(shared.lock().unwrap(), is_empty).unwrap());
                    self.meeting.wait();
                    let is_open =
                        |shared: &mut Shared| !shared.has_stdin_ended && shared.signal.is_none();
                    let done = changed.wait_while(shared.lock().unwrap(), is_open).unwrap();
                    let end = End(done.has_stdin_ended.then_some(0), done.signal);
                    drop(done);
                    self.end(end);
                }
                ("wait", _) => {
                    let running = shared.lock().unwrap();
                    drop(changed.wait_while(running, |shared| shared.signal.is_none()).unwrap());
                    self.end(End(Some(0), None));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn spool(&self, text: &str) {
        let directory = self.spec.job_dir.join(SPOOL_NAME);
        std::fs::create_dir_all(&directory).unwrap();
        let mut options = std::fs::File::options();
        let name = format!("stdout.{}", self.shared.0.lock().unwrap().start);
        let file = options.create(true).append(true).open(directory.join(name));
        file.unwrap().write_all(text.as_bytes()).unwrap();
    }

    fn record_end(&self, how: End) {
        let mut shared = self.shared.0.lock().unwrap();
        let record = serde_json::to_vec(&self.exit_record(how, &shared.output)).unwrap();
        std::fs::write(self.spec.job_dir.join("exit.json"), record).unwrap();
        shared.exit = Some(how);
        shared.state = State::Exited;
    }

    fn end(&self, how: End) {
        self.record_end(how);
        let (shared, changed) = &*self.shared;
        let shared = shared.lock().unwrap();
        let others: Vec<_> =
            shared.connections.iter().filter(|(_, follows)| !follows).cloned().collect();
        drop(shared);
        changed.notify_all();
        for (connection, _) in others {
            self.report(&connection);
        }
    }

    fn exit_record(&self, End(code, signal): End, output: &[u8]) -> ExitRecord {
        ExitRecord {
            job_id: self.spec.job_id.clone(),
            state: State::Exited,
            code,
            signal,
            killed: None,
            oom_kills: 0,
            memory_peak: None,
            error: None,
            exit_message_offset: None,
            stdout_bytes: Some(output.len() as u64),
            started_at_unix_ns: Some(self.started),
            ended_at_unix_ns: unix_now(),
        }
    }

    fn serve(self: Arc<Self>, stream: UnixStream) {
        let writer = Arc::new(Mutex::new(stream.try_clone().unwrap()));
        self.shared.0.lock().unwrap().connections.push((writer.clone(), false));
        self.report(&writer);
        let mut decoder = Decoder::default();
        let mut chunk = [0; 4096];
        let mut stream = stream;
        while let Ok(count @ 1..) = stream.read(&mut chunk) {
            decoder.extend(&chunk[..count]);
            while let Some(frame) = decoder.next_frame::<ClientFrame>().unwrap() {
                if let ClientFrame::Stdin(bytes) = &frame {
                    self.shared.0.lock().unwrap().stdin_bytes += bytes.len() as u64;
                }
                self.shared.0.lock().unwrap().has_stdin_ended |=
                    matches!(frame, ClientFrame::StdinEnd);
                self.shared.1.notify_all();
                if let ClientFrame::Request(request) = frame {
                    self.order(&request.order, &writer);
                    send(
                        &writer,
                        &SupervisorFrame::Notice(Notice::Reply { id: request.id, error: None }),
                    );
                }
            }
        }
    }

    fn order(self: &Arc<Self>, order: &Order, writer: &Arc<Mutex<UnixStream>>) {
        let (shared, changed) = &*self.shared;
        match order {
            Order::Resume => {
                let mut shared = shared.lock().unwrap();
                if shared.state == State::Ready {
                    shared.state = State::Running;
                }
            }
            Order::Signal { signal } => shared.lock().unwrap().signal = Some(*signal),
            Order::OpenOutput { stdout, .. } => {
                for (connection, follows) in &mut shared.lock().unwrap().connections {
                    *follows |= Arc::ptr_eq(connection, writer);
                }
                let (this, writer, from) = (self.clone(), writer.clone(), stdout.unwrap_or(0));
                std::thread::spawn(move || this.follow(&writer, from));
            }
            Order::Deregister => {}
            other @ (Order::GetState
            | Order::Resize { .. }
            | Order::SetDiscoverd { .. }
            | Order::SuspendChecks { .. }
            | Order::HttpsResult { .. }) => panic!("{other:?}"),
        }
        changed.notify_all();
    }

    /// Sends the output and each change of state.
    fn follow(&self, writer: &Arc<Mutex<UnixStream>>, from: u64) {
        let (shared, changed) = &*self.shared;
        let mut at = usize::try_from(from).unwrap();
        let mut reported = State::Ready;
        loop {
            let guard = shared.lock().unwrap();
            let guard = changed
                .wait_while(guard, |shared| {
                    shared.output.len() <= at && shared.state == reported && shared.problem.1
                })
                .unwrap();
            let has_problem = !guard.problem.1;
            at = at.max(guard.start);
            let (bytes, state) = (guard.output.get(at..).unwrap_or_default().to_vec(), guard.state);
            drop(guard);
            if !bytes.is_empty() {
                let offset = at as u64;
                at += bytes.len();
                send(writer, &SupervisorFrame::Output { stream: Stream::Stdout, offset, bytes });
            }
            if state != reported || has_problem {
                reported = state;
                self.report(writer);
                // A problem that came during this report has not been reported.
                shared.lock().unwrap().problem.1 |= has_problem;
                changed.notify_all();
            }
            if reported.has_ended() {
                return;
            }
        }
    }

    /// Reports the current state. As with a real supervisor, an exit may overtake output that is still to be sent.
    fn report(&self, writer: &Arc<Mutex<UnixStream>>) {
        let shared = self.shared.0.lock().unwrap();
        let report = StateReport {
            job_id: self.spec.job_id.clone(),
            state: shared.state,
            pid: (shared.state == State::Running).then_some(4711),
            supervisor_pid: 1,
            started_at_unix_ns: Some(self.started),
            exit: shared.exit.map(|how| self.exit_record(how, &shared.output)),
            oom_kills: 0,
            stdin_bytes: Some(shared.stdin_bytes),
            streams: Vec::new(),
            services: vec![ServiceReport {
                name: "web".to_owned(),
                addr: String::new(),
                up: false,
                registered: false,
                problem: shared.problem.0.clone(),
            }],
        };
        let is_up = shared.state == State::Running && shared.problem.0.is_none();
        drop(shared);
        send(writer, &SupervisorFrame::Notice(Notice::State(Box::new(report))));
        // A real supervisor sends no new report when a service passes its first check.
        if is_up {
            let notice = Notice::ServiceUp { service: "web".to_owned(), addr: String::new() };
            send(writer, &SupervisorFrame::Notice(notice));
        }
    }
}

fn unix_now() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    u64::try_from(now.as_nanos()).unwrap()
}

fn send(writer: &Mutex<UnixStream>, frame: &SupervisorFrame) {
    // The daemon may have closed the connection.
    drop(writer.lock().unwrap().write_all(&frame.encode()));
}

/// A temporary directory, which is unmounted and removed in all cases.
#[derive(Debug)]
pub(crate) struct Folder(tempfile::TempDir);

impl Drop for Folder {
    fn drop(&mut self) {
        let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        for point in table.lines().filter_map(|line| line.split(' ').nth(4)) {
            if Path::new(point).starts_with(self.0.path()) {
                let _ = rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH);
            }
        }
    }
}

/// A host's disk and supervisors, which survive its daemon.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) supervisors: Supervisors,
    network: Arc<MockNetwork>,
    folder: Folder,
}

#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) client: HostClient,
    pub(crate) url: String,
    daemon: host::Daemon,
}

impl Machine {
    pub(crate) fn new() -> Self {
        let folder = Folder(tempfile::tempdir().unwrap());
        Self { supervisors: Supervisors::new(), network: Arc::default(), folder }
    }

    /// The addresses that the firewall accepts.
    pub(crate) fn known_hosts(&self) -> Vec<Ipv4Addr> {
        self.network.known_hosts.lock().unwrap().clone()
    }

    /// The job network that is unreachable until the overlay starts.
    pub(crate) fn guarded_network(&self) -> Option<String> {
        self.network.guarded.lock().unwrap().clone()
    }

    pub(crate) fn wireguard_peers(&self) -> PeerList {
        self.network.wireguard.lock().unwrap().1.clone()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.0.path().to_owned()
    }

    pub(crate) async fn start(&self) -> Running {
        self.start_with(|_| {}).await
    }

    pub(crate) async fn start_with(&self, change: impl FnOnce(&mut host::Config)) -> Running {
        let mut config =
            host::Config::new("host1".parse().unwrap(), Ipv4Addr::LOCALHOST, self.data());
        config.listen = vec!["127.0.0.1:0".parse().unwrap()];
        config.version = "dev".to_owned();
        config.restart.base = Duration::from_millis(10);
        change(&mut config);
        let deps = host::Deps {
            network: self.network.clone(),
            launcher: Arc::new(self.supervisors.clone()),
            clock: Arc::new(kit_clock::SystemClock::start()),
            tasks: Tasks::root("test"),
            form: Form::Directory,
        };
        let daemon = host::start(config, deps).await.unwrap();
        let url = format!("http://{}", daemon.running().addr());
        Running { client: HostClient::new(&url).unwrap(), url, daemon }
    }

    /// Describes a job in the host's network with a real layer and this program.
    pub(crate) async fn job(&self, id: &str, args: &[&str]) -> Job {
        let store = LayerStore::open(self.data().join("layers"), Form::Directory).unwrap();
        let source = self.data().join("source");
        std::fs::create_dir_all(&source).unwrap();
        let layer = host_image::import::directory(&store, &source).await.unwrap();
        let mut job = Job::new(id.parse().unwrap());
        job.mountspecs = vec![Mountspec {
            kind: "squashfs".to_owned(),
            id: layer.id,
            size: layer.size.try_into().unwrap(),
            hashes: layer.hashes,
            ..Mountspec::default()
        }];
        job.partition = "system".to_owned();
        job.config.host_network = true;
        job.config.args = args.iter().map(|arg| (*arg).to_owned()).collect();
        job.config.env.insert("DISCOVERD".to_owned(), "none".to_owned());
        job
    }
}

impl Running {
    pub(crate) async fn stop(self) {
        self.daemon.stop().await;
    }

    /// Stops all jobs, like `daemon --force`.
    pub(crate) async fn stop_jobs(&self) {
        self.daemon.stop_jobs().await;
    }

    /// Stops the daemon and its jobs, like Ctrl-C.
    pub(crate) async fn stop_with_jobs(self) {
        self.daemon.shut_down().await;
        self.daemon.stop().await;
    }

    /// The body and status of any request.
    pub(crate) async fn ask(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let method = http::Method::from_bytes(method.as_bytes()).unwrap();
        let request = kit_http::Request::new(method, path).body(body.to_owned());
        let request = request.header(http::header::CONTENT_TYPE, "application/json").unwrap();
        let response = self.client.http().send_raw(request).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8(response.bytes().await.unwrap().to_vec()).unwrap())
    }
}

pub(crate) async fn next_event(events: &mut JobEvents) -> Event {
    tokio::time::timeout(TIMEOUT, events.next_event()).await.unwrap().unwrap().unwrap()
}

/// Reads events up to the first of the kind `last`, and returns their kinds.
pub(crate) async fn kinds_until(events: &mut JobEvents, last: EventKind) -> Vec<EventKind> {
    let mut kinds = Vec::new();
    while kinds.last() != Some(&last) {
        kinds.push(next_event(events).await.event);
    }
    kinds
}
