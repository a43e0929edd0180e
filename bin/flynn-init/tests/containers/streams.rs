//! The input and output of jobs.

use host_container::client::Client;
use host_container::protocol::{ClientFrame, Notice, OUTPUT_END, Order, Stream, SupervisorFrame};
use kit_units::Bytes;

use crate::lifecycle::until_running;
use crate::support::{Job, collect, eventually, follow, until, until_output};

const MIB: usize = 1 << 20;

fn lines(count: usize) -> Vec<u8> {
    (0..).flat_map(|number: u64| format!("{number:015}\n").into_bytes()).take(count).collect()
}

#[test]
fn input_and_output_of_ten_megabytes_are_unchanged() {
    let mut job =
        Job::new(&["copy"]).with(|spec| (spec.open_stdin, spec.resume_at_once) = (true, false));
    let client = job.launch_and_connect();
    let mut writer = job.connect();
    writer.send(Order::Resume).unwrap();
    let sent = lines(10 * MIB + 3);
    let feed = sent.clone();
    let feeder = std::thread::spawn(move || {
        for piece in feed.chunks(100_000) {
            writer.write(&ClientFrame::Stdin(piece.to_vec())).unwrap();
        }
        writer.write(&ClientFrame::StdinEnd).unwrap();
        // The client has to read the answers, too.
        while writer.receive().unwrap().is_some() {}
    });
    let outcome = follow(client);
    feeder.join().unwrap();
    assert_eq!(outcome.exit.code, Some(0));
    assert!(outcome.stdout == sent, "{} of {} bytes", outcome.stdout.len(), sent.len());
}

#[test]
fn a_slow_reader_blocks_the_program_and_loses_no_output() {
    let mut job = Job::new(&["pour", &(20 * MIB).to_string()])
        .with(|spec| (spec.resume_at_once, spec.spool_bytes) = (false, Bytes::mib(1)));
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: Some(0), init: Some(0) }).unwrap();
    client.send(Order::Resume).unwrap();
    assert!(until_blocked(&mut job.connect()) < 20 * MIB as u64, "the program was not blocked");
    let outcome = collect(client);
    assert!(outcome.stdout == lines(20 * MIB), "{} bytes", outcome.stdout.len());
}

#[test]
fn output_in_the_pipe_is_kept_if_the_program_exits_while_a_reader_lags() {
    // The size identifies the process.
    let size = (20 * MIB + std::process::id() as usize).to_string();
    let mut job = Job::new(&["pour", &size])
        .with(|spec| (spec.resume_at_once, spec.spool_bytes) = (false, Bytes::mib(1)));
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: Some(0), init: Some(0) }).unwrap();
    client.send(Order::Resume).unwrap();
    let mut control = job.connect();
    let spooled = until_blocked(&mut control);
    let mut sleeping = std::process::Command::new("pgrep");
    sleeping.args(["--runstates", "S", "--full", &format!("pour {size}$")]);
    eventually("the pipe is full", || sleeping.output().unwrap().status.success());
    control.send(Order::Signal { signal: 9 }).unwrap();
    until(
        &mut control,
        |frame| matches!(frame, SupervisorFrame::Notice(Notice::State(report)) if report.state.has_ended()),
    );
    let output = collect(client).stdout;
    assert!(output.len() as u64 > spooled, "the pipe was not read");
    assert!(output == lines(output.len()));
}

/// Waits until the supervisor reads no more output, and returns how much it has read.
fn until_blocked(control: &mut Client) -> u64 {
    let mut last = (0, 0);
    eventually("the program is blocked", || {
        let end = stdout_end(control);
        last = if end == last.0 { (end, last.1 + 1) } else { (end, 0) };
        end > MIB as u64 / 2 && last.1 >= 20
    });
    last.0
}

fn stdout_end(control: &mut Client) -> u64 {
    control.send(Order::GetState).unwrap();
    let frame = until(control, |frame| matches!(frame, SupervisorFrame::Notice(Notice::State(_))));
    let SupervisorFrame::Notice(Notice::State(report)) = frame else { unreachable!() };
    report.streams[0].end
}

#[test]
fn output_continues_where_a_lost_client_stopped() {
    let mut job =
        Job::new(&["pour", &(3 * MIB).to_string()]).with(|spec| spec.resume_at_once = false);
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: None, init: None }).unwrap();
    client.send(Order::Resume).unwrap();
    let mut got = Vec::new();
    until(&mut client, |frame| {
        if let SupervisorFrame::Output { bytes, .. } = frame {
            got.extend_from_slice(bytes);
        }
        got.len() > MIB / 2
    });
    drop(client);
    let want = lines(3 * MIB);
    let rest = match Client::connect(&job.spec.job_dir, crate::support::timeout()) {
        Ok(client) => read_from(client, got.len() as u64),
        Err(_) => job.on_disk().stdout.split_off(got.len()),
    };
    got.extend(rest);
    assert!(got == want, "{} of {} bytes", got.len(), want.len());
}

fn read_from(mut client: Client, offset: u64) -> Vec<u8> {
    client.send(Order::OpenOutput { stdout: Some(offset), stderr: None, init: None }).unwrap();
    let mut got = Vec::new();
    loop {
        match client.receive().unwrap().unwrap() {
            SupervisorFrame::Output { bytes, .. } => got.extend(bytes),
            SupervisorFrame::Notice(Notice::EndOfStream { stream: Stream::Stdout, at }) => {
                assert_eq!(at, offset + got.len() as u64);
                return got;
            }
            SupervisorFrame::Notice(_) => {}
        }
    }
}

#[test]
fn old_output_without_a_reader_is_dropped_and_counted() {
    let mut job =
        Job::new(&["pour", &(2 * MIB).to_string()]).with(|spec| spec.spool_bytes = Bytes::kib(256));
    job.launch();
    job.wait();
    let outcome = job.on_disk();
    let want = lines(2 * MIB);
    assert!(outcome.stdout.len() <= 256 * 1024 && outcome.stdout.len() >= 192 * 1024);
    assert!(want.ends_with(&outcome.stdout));

    let mut job = Job::new(&["pour", &(2 * MIB).to_string()])
        .with(|spec| (spec.spool_bytes, spec.open_stdin) = (Bytes::kib(256), true));
    job.spec.args = ["jobprobe", "wait"].map(str::to_owned).into();
    let mut client = job.launch_and_connect();
    until_running(&mut client);
    client
        .send(Order::OpenOutput { stdout: Some(OUTPUT_END), stderr: None, init: Some(0) })
        .unwrap();
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
    until(&mut client, |frame| {
        matches!(frame, SupervisorFrame::Notice(Notice::EndOfStream { stream: Stream::Stdout, .. }))
    });
}

#[test]
fn requests_for_dropped_output_get_its_length() {
    let mut job = Job::new(&["pour", &(2 * MIB).to_string()])
        .with(|spec| (spec.spool_bytes, spec.tty, spec.open_stdin) = (Bytes::kib(64), true, true));
    // This connection keeps the supervisor running until the test has read the terminal's output.
    job.spec.resume_at_once = false;
    let mut control = job.launch_and_connect();
    control.send(Order::Resume).unwrap();
    until(
        &mut control,
        |frame| matches!(frame, SupervisorFrame::Notice(Notice::State(report)) if report.state.has_ended()),
    );
    let outcome = job.on_disk();
    assert!(outcome.stdout.len() <= 64 * 1024);
}

#[test]
fn standard_streams_can_be_opened_by_name_by_any_user() {
    for uid in [0, 5000] {
        let mut job = Job::new(&["reopen"]).with(|spec| {
            (spec.uid, spec.gid, spec.open_stdin, spec.resume_at_once) = (uid, uid, true, false)
        });
        let mut client = job.launch_and_connect();
        client.write(&ClientFrame::StdinEnd).unwrap();
        client.send(Order::Resume).unwrap();
        // Input that arrives before the program starts is buffered.
        client.write(&ClientFrame::StdinEnd).unwrap();
        let outcome = job.follow(client);
        assert_eq!(
            outcome.text(),
            "to stdout\n0 bytes from stdin\n",
            "uid {uid}: {}",
            outcome.init
        );
        assert_eq!(outcome.stderr, b"to stderr\n");
    }
}

#[test]
fn input_of_a_disconnected_client_arrives() {
    let mut job =
        Job::new(&["copy"]).with(|spec| (spec.open_stdin, spec.resume_at_once) = (true, false));
    let mut client = job.launch_and_connect();
    let mut writer = job.connect();
    let sent = lines(3 * MIB);
    let feed = sent.clone();
    let feeder = std::thread::spawn(move || {
        writer.write(&ClientFrame::Stdin(feed)).unwrap();
        writer.write(&ClientFrame::StdinEnd).unwrap();
    });
    client.send(Order::Resume).unwrap();
    let outcome = job.follow(client);
    feeder.join().unwrap();
    assert!(outcome.stdout == sent, "{} of {} bytes", outcome.stdout.len(), sent.len());
}

#[test]
fn without_standard_input_reads_return_the_end() {
    let outcome = Job::new(&["copy"]).run();
    assert_eq!((outcome.exit.code, outcome.stdout.len()), (Some(0), 0));
}

#[test]
fn a_terminal_has_the_requested_size() {
    let mut job = Job::new(&["terminal"])
        .with(|spec| (spec.tty, spec.open_stdin, spec.uid) = (true, true, 1000));
    let mut client = job.launch_and_connect();
    client.send(Order::OpenOutput { stdout: Some(0), stderr: None, init: None }).unwrap();
    until_output(&mut client, "tty true true true");
    client.call(Order::Resize { height: 24, width: 80 }, drop).unwrap().unwrap();
    client.write(&ClientFrame::Stdin(b"typed\n".to_vec())).unwrap();
    let text = job.follow(client).text();
    assert!(text.contains("size 24x80 after \"typed\""), "{text}");
    assert!(text.contains("controlling true console true"), "{text}");
}

#[test]
fn a_job_without_terminal_has_no_size() {
    let mut job = Job::new(&["wait"]);
    let mut client = job.launch_and_connect();
    until_running(&mut client);
    client.call(Order::Resize { height: 1, width: 1 }, drop).unwrap().unwrap_err();
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}
