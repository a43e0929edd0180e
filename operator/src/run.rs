//! `flynn-host run` and `flynn-host log`, over attach connections. When the host's daemon restarts, `run`
//! attaches again after the output already printed; a job with a terminal fails instead.

pub(crate) mod detached;
mod image;
mod job;

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use clap::Args;
use host_api::frame::{ClientFrame, ServerFrame, Stream};
use host_api::{
    AttachFlags, AttachReq, Attachment, FrameReader, FrameWriter, Job, Offsets, SentInput,
    VolumeBinding, VolumeInfo,
};
use kit_ids::JobId;
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

pub use self::image::{PullImage, is_container_image};
use crate::hinted;
use crate::hosts::{Host, Hosts};

const SIGKILL: u32 = 9;
/// How long `run` tries to attach again.
const REATTACH_FOR: Duration = Duration::from_secs(60);
const REATTACH_PAUSE: Duration = Duration::from_millis(200);
/// Input chunks buffered in memory; the rest waits in the pipe.
const INPUT_QUEUE: usize = 8;

#[derive(Debug, Args)]
pub struct RunArgs {
    /// ID of the host to run on. Defaults to a random host that accepts jobs.
    #[arg(long)]
    host: Option<String>,
    /// An imported image, or a container image: NAME:TAG, docker-archive:FILE, oci-archive:FILE or oci:DIRECTORY.
    #[arg(long)]
    image: Option<String>,
    /// Print the job's ID once it runs, instead of attaching to it.
    #[arg(short, long)]
    detach: bool,
    /// Restart the job on its host whenever it exits, and after a reboot.
    #[arg(long, requires = "detach")]
    restart: bool,
    /// Register the job in discoverd while the port accepts connections. The default port is the image's.
    #[arg(long, value_name = "NAME[:PORT]", value_parser = job::parse_service)]
    service: Vec<job::ServiceArg>,
    /// Set an environment variable. Without a value, it is copied from this command's environment.
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = job::parse_variable)]
    env: Vec<(String, String)>,
    /// Mount a temporary volume at this path. It is deleted with the job.
    #[arg(long, value_parser = job::parse_volume)]
    volume: Option<String>,
    /// Resource limits, for example memory=512MB,cpu=500.
    #[arg(long)]
    limits: Option<String>,
    /// Working directory of the command.
    #[arg(long, default_value = "")]
    workdir: String,
    /// Use the host's network. The job runs in the system partition.
    #[arg(long)]
    hostnet: bool,
    /// The artifact file or - (omit with --image), then the command and its arguments. They replace a container image's CMD.
    #[arg(required_unless_present = "image", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

#[derive(Debug, Args)]
pub struct LogArgs {
    /// Include messages from the supervisor and init.
    #[arg(long)]
    init: bool,
    /// Stream new lines until the job exits.
    #[arg(short, long)]
    follow: bool,
    /// Print only this many lines from the end.
    #[arg(long, default_value_t = 0)]
    lines: usize,
    /// Write the job's standard error to standard error.
    #[arg(long)]
    split_stderr: bool,
    /// Job ID.
    id: String,
}

pub(crate) async fn run(
    args: RunArgs,
    hosts: &Hosts,
    pull: impl PullImage,
) -> anyhow::Result<ExitCode> {
    let host = match &args.host {
        Some(id) => hosts.host(id).await?,
        None => hosts.any().await?,
    };
    let mut job = prepare(&args, (&host, hosts), pull).await?;
    if args.detach {
        return detached::start(job, &host).await.map(|()| ExitCode::SUCCESS);
    }
    let tty = kit_terminal::is_there();
    job.config.tty = tty;
    // With a terminal, standard error carries only the reason why the job was killed.
    let flags =
        AttachFlags::STDOUT | AttachFlags::STDERR | AttachFlags::STREAM | AttachFlags::STDIN;
    let mut request = AttachReq::new(&job.id, flags);
    if let Some((height, width)) = kit_terminal::size().filter(|_| tty) {
        (request.height, request.width) = (height, width);
    }
    let mut attachment = host.client.attach(&request).await?;
    attachment.greeting().await?;
    host.client.add_job(&job).await?;
    let attached = attachment.established().await?;
    let raw = if tty { Some(kit_terminal::Raw::enter()?) } else { None };
    let status = Session { host, job: job.id, request, tty }.follow(attached).await;
    drop(raw);
    Ok(ExitCode::from(u8::try_from(status?).unwrap_or(u8::MAX)))
}

pub(crate) async fn log(args: LogArgs, hosts: &Hosts) -> anyhow::Result<ExitCode> {
    let (host, id) = hosts.of_job(&args.id).await?;
    let active = host.client.job(&id).await.map_err(|_| anyhow!("no such job"))?;
    let mut flags = AttachFlags::STDOUT | AttachFlags::STDERR | AttachFlags::LOGS;
    if args.init {
        flags = flags | AttachFlags::INIT_LOG;
    }
    if args.follow && args.lines == 0 && !active.status.has_ended() {
        flags = flags | AttachFlags::STREAM;
    }
    if active.status.has_ended() && active.job.config.tty {
        return Ok(ExitCode::SUCCESS);
    }
    let attached = host.client.attach(&AttachReq::new(&id, flags)).await?.established().await?;
    let (mut reader, _writer) = attached.split();
    let mut kept: std::collections::VecDeque<(Stream, Bytes)> = std::collections::VecDeque::new();
    while let Some(frame) = reader.next_frame().await? {
        match frame {
            ServerFrame::Data(stream, bytes) if args.lines == 0 => {
                print(stream, &bytes, args.split_stderr)?;
            }
            ServerFrame::Data(stream, bytes) => {
                kept.push_back((stream, bytes));
                while kept.len() > args.lines {
                    kept.pop_front();
                }
            }
            ServerFrame::Exit(_) => break,
            ServerFrame::Error(error) => bail!(error),
        }
    }
    for (stream, bytes) in kept {
        print(stream, &bytes, args.split_stderr)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// A job this process has attached to.
struct Session {
    host: Host,
    job: JobId,
    request: AttachReq,
    tty: bool,
}

impl Session {
    /// Forwards input and output until the job exits; returns its exit status.
    async fn follow(self, attached: Attachment) -> anyhow::Result<u32> {
        let mut offsets = Offsets::default();
        let (mut inputs, mut sent) = (inputs()?, SentInput::default());
        let (mut reader, mut writer) = attached.split();
        loop {
            let ended = tokio::select! {
                ended = print_output(&mut reader, &mut offsets) => ended,
                // The reader reports a failed connection.
                Ok(error) = send_input(&mut inputs, &mut sent, &mut writer) => Err(error.into()),
            };
            offsets.stdin = sent.bytes;
            let broken = match ended {
                Ok(Some(status)) => return Ok(status),
                Ok(None) => anyhow!("the connection to the host was closed"),
                Err(error) => error,
            };
            if broken.is::<Ended>() {
                return Err(broken);
            }
            if self.tty {
                return Err(
                    broken.context("lost the terminal connection; the job is being stopped")
                );
            }
            (reader, writer) =
                self.reattach(offsets).await.with_context(|| format!("{broken:#}"))?.split();
        }
    }

    /// Attaches again after the output already printed.
    async fn reattach(&self, offsets: Offsets) -> anyhow::Result<Attachment> {
        let request = AttachReq { offsets: Some(offsets), ..self.request.clone() };
        let deadline = Instant::now() + REATTACH_FOR;
        loop {
            let error = match self.attach_once(&request).await {
                Ok(attached) => return Ok(attached),
                Err(error) if is_final(&error) => return Err(error),
                Err(error) => error,
            };
            if Instant::now() >= deadline {
                return Err(error.context(format!("cannot reattach to job {}", self.job)));
            }
            tokio::time::sleep(REATTACH_PAUSE).await;
        }
    }

    async fn attach_once(&self, request: &AttachReq) -> anyhow::Result<Attachment> {
        Ok(self.host.client.attach(request).await?.established().await?)
    }
}

/// Returns the job's exit status, or `None` if the connection was closed first.
async fn print_output(
    reader: &mut FrameReader,
    offsets: &mut Offsets,
) -> anyhow::Result<Option<u32>> {
    while let Some(frame) = reader.next_frame().await? {
        match frame {
            ServerFrame::Data(stream, bytes) => {
                count(offsets, stream, bytes.len());
                print(stream, &bytes, true)?;
            }
            ServerFrame::Exit(status) => return Ok(Some(status)),
            ServerFrame::Error(error) => return Err(Ended(error).into()),
        }
    }
    Ok(None)
}

/// Returns only if the connection or standard input has failed.
async fn send_input(
    inputs: &mut mpsc::Receiver<io::Result<ClientFrame>>,
    sent: &mut SentInput,
    writer: &mut FrameWriter,
) -> io::Result<Ended> {
    sent.resume(writer).await?;
    while let Some(frame) = inputs.recv().await {
        match frame {
            Ok(frame) => sent.send(writer, &frame).await?,
            Err(error) => {
                // Otherwise the job could take the disconnect for the end of its input.
                drop(writer.send(&ClientFrame::Signal(SIGKILL)).await);
                return Ok(Ended(format!("cannot read standard input: {error}")));
            }
        }
    }
    std::future::pending().await
}

/// A failure that attaching again would not repair.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Ended(String);

/// A refusal is final, unless the host has not noticed yet that the old connection is closed.
fn is_final(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<host_api::AttachError>() {
        Some(host_api::AttachError::Refused(reason)) => reason != host_api::ALREADY_ATTACHED,
        Some(_) | None => false,
    }
}

fn count(offsets: &mut Offsets, stream: Stream, bytes: usize) {
    let offset = match stream {
        Stream::Stdout => &mut offsets.stdout,
        Stream::Stderr => &mut offsets.stderr,
        Stream::Init => &mut offsets.init,
    };
    *offset += bytes as u64;
}

fn print(stream: Stream, bytes: &[u8], split: bool) -> Result<(), Ended> {
    let written = if split && stream != Stream::Stdout {
        io::stderr().write_all(bytes)
    } else {
        io::stdout().write_all(bytes).and_then(|()| io::stdout().flush())
    };
    // The reader may have closed the pipe.
    let error = written.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
    error.map_or(Ok(()), |error| Err(Ended(format!("cannot write the job's output: {error}"))))
}

/// Standard input, the terminal's size and signals as frames.
fn inputs() -> anyhow::Result<mpsc::Receiver<io::Result<ClientFrame>>> {
    let (sender, receiver) = mpsc::channel(INPUT_QUEUE);
    let tasks = kit_tasks::Tasks::root("run");
    let stdin = sender.clone();
    tasks.spawn("stdin", async move {
        let mut input = tokio::io::stdin();
        let mut chunk = vec![0; 16 * 1024];
        // It is no longer recognized after a hangup.
        let is_terminal = io::stdin().is_terminal();
        loop {
            let count = match input.read(&mut chunk).await {
                Ok(count) => count,
                // The job gets the SIGHUP of a closed terminal.
                Err(_) if is_terminal => return,
                Err(error) => return drop(stdin.send(Err(error)).await),
            };
            let sent =
                stdin.send(Ok(ClientFrame::Stdin(Bytes::copy_from_slice(&chunk[..count])))).await;
            if count == 0 || sent.is_err() {
                return;
            }
        }
    });
    for (kind, number) in
        [(SignalKind::interrupt(), 2), (SignalKind::terminate(), 15), (SignalKind::hangup(), 1)]
    {
        let (mut signals, sender) = (signal(kind)?, sender.clone());
        tasks.spawn("signals", async move {
            while signals.recv().await.is_some() {
                if sender.send(Ok(ClientFrame::Signal(number))).await.is_err() {
                    return;
                }
            }
        });
    }
    let mut changes = signal(SignalKind::window_change())?;
    tasks.spawn("window", async move {
        while changes.recv().await.is_some() {
            let Some((height, width)) = kit_terminal::size() else { continue };
            if sender.send(Ok(ClientFrame::Resize { height, width })).await.is_err() {
                return;
            }
        }
    });
    Ok(receiver)
}

/// The job for `host`, with its volume created.
async fn prepare(
    args: &RunArgs,
    (host, hosts): (&Host, &Hosts),
    pull: impl PullImage,
) -> anyhow::Result<Job> {
    let (name, artifact) = match (&args.image, args.command.first()) {
        (Some(name), _) => (name, image::by_name(name, (host, hosts), pull).await?),
        (None, Some(path)) => (path, image::from_file(path).await?),
        (None, None) => bail!("missing artifact file"),
    };
    let mut job = job::build(JobId::random(&host.id.parse()?), args, (name, &artifact))?;
    // Without discoverd, the host does not set this variable.
    if host.client.status().await?.discoverd.is_none() {
        if !args.service.is_empty() {
            let message = format!("cannot register a service: host {} has no discoverd", host.id);
            return Err(hinted(message, "run `flynn-host bootstrap --layer0`"));
        }
        job.config.env.insert("DISCOVERD".to_owned(), "none".to_owned());
    }
    if let Some(target) = &args.volume {
        let volume = host.client.create_volume("default", &VolumeInfo::default()).await?;
        let target = target.clone();
        let binding = VolumeBinding {
            target,
            volume: volume.id,
            writeable: true,
            delete_on_stop: true,
            shared: false,
        };
        job.config.volumes.push(binding);
    }
    Ok(job)
}
