//! Connections of daemons. Each has a bounded buffer and follows output by offset; sending never
//! blocks.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::{Duration, Instant};

use rustix::event::PollFlags;

use crate::protocol::{
    ClientFrame, DecodeError, Decoder, MAX_DATA, Notice, OUTPUT_END, Stream, SupervisorFrame,
};
use crate::spool::Spool;
use crate::sys;

/// Maximum number of connections: a daemon has one for control and one for each attached client.
const MAX_CLIENTS: usize = 64;
/// Size of a client's buffer for output; replies may exceed it.
const BUFFER: usize = 256 * 1024;
/// Maximum size of a client's buffer with replies, after which the client is dropped.
const MAX_PENDING: usize = 1024 * 1024;
/// A client that follows output and reads nothing for this long is dropped, so that it cannot block
/// the job, unless the job waits for its readers.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long after its connection a new client can order output when the job has ended.
const LATE_CLIENT_TIME: Duration = Duration::from_millis(500);

/// The job's listening socket, which the launcher passes as standard output.
pub(super) fn listener() -> io::Result<UnixListener> {
    let listener = UnixListener::from(sys::take_standard_output()?);
    listener.local_addr()?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The connections to this supervisor.
#[derive(Debug)]
pub(super) struct Clients {
    all: Vec<Client>,
    waits_for_readers: bool,
}

#[derive(Debug)]
pub(super) struct Client {
    stream: UnixStream,
    decoder: Decoder,
    out: Vec<u8>,
    sent: usize,
    follows: Vec<Follow>,
    sends_stdin: bool,
    last_progress: Instant,
    knows_end: bool,
    dead: bool,
    hung_up: bool,
    since: Instant,
}

#[derive(Debug)]
struct Follow {
    stream: Stream,
    at: u64,
    ended: bool,
}

impl Clients {
    pub(super) fn new(waits_for_readers: bool) -> Self {
        Self { all: Vec::new(), waits_for_readers }
    }

    /// Accepts connections of root and closes others.
    pub(super) fn accept(
        &mut self,
        listener: &UnixListener,
        greeting: impl Fn() -> Notice,
        now: Instant,
    ) {
        while let Ok((stream, _)) = listener.accept() {
            let is_root =
                rustix::net::sockopt::socket_peercred(&stream).is_ok_and(|peer| peer.uid.is_root());
            if is_root && self.all.len() < MAX_CLIENTS && stream.set_nonblocking(true).is_ok() {
                let mut client = Client::new(stream, now);
                client.notify(&greeting());
                self.all.push(client);
            }
        }
    }

    pub(super) fn notify_all(&mut self, notice: &Notice) {
        self.all.iter_mut().for_each(|client| client.notify(notice));
    }

    /// Sends a notice to the first client; false when there is none.
    pub(super) fn notify_one(&mut self, notice: &Notice) -> bool {
        self.all.first_mut().map(|client| client.notify(notice)).is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn get(&mut self, at: usize) -> Option<&mut Client> {
        self.all.get_mut(at)
    }

    /// The events to poll each connection for; `room` tells whether more standard input is
    /// accepted.
    pub(super) fn interest(&self, room: bool) -> impl Iterator<Item = (&UnixStream, PollFlags)> {
        self.all.iter().map(move |client| (&client.stream, client.interest(room)))
    }

    /// Fills buffers from the spools, sends them, and drops closed connections. The init log from
    /// `exit_message_offset` on is sent after all output of the program.
    pub(super) fn pump(
        &mut self,
        spools: &[Spool; 3],
        closed: [bool; 3],
        exit_message_offset: u64,
        room: bool,
        now: Instant,
    ) {
        for client in &mut self.all {
            client.pump(spools, closed, exit_message_offset, now);
            let may_stall = self.waits_for_readers && !client.follows.is_empty();
            client.dead |= client.is_stalled(now) && !may_stall;
        }
        // A closed connection stays until its remaining input was taken.
        let waits = |client: &Client| client.sends_stdin && !room && client.decoder.buffered() > 0;
        self.all.retain(|client| !client.dead && (!client.hung_up || waits(client)));
    }

    /// Whether a client is so far behind that reading the stream should pause.
    pub(super) fn lag_behind(&self, spool: &Spool, stream: Stream, most: u64) -> bool {
        let here = self.all.iter().filter(|client| !client.hung_up);
        let follows = here.flat_map(|client| &client.follows);
        follows
            .filter(|follow| follow.stream == stream)
            .any(|follow| spool.end() - follow.at.min(spool.end()) > most)
    }

    /// Reports the job's end to the clients that have received all output they follow.
    pub(super) fn notify_end(&mut self, notice: &Notice) {
        for client in &mut self.all {
            if !client.knows_end && client.follows.iter().all(|follow| follow.ended) {
                client.knows_end = true;
                client.notify(notice);
            }
        }
    }

    /// Whether all clients know of the end, and late ones had time to order output.
    pub(super) fn all_notified(&self, now: Instant) -> bool {
        let told = |client: &Client| {
            client.knows_end && client.pending() == 0 && now >= client.listen_until()
        };
        self.all.iter().all(told)
    }

    /// When a connection that makes no progress must be checked.
    pub(super) fn next_timeout(&self, after: Instant) -> Option<Instant> {
        let next = |client: &Client| {
            if client.pending() > 0 {
                Some(client.last_progress + STALL_TIMEOUT)
            } else {
                client.knows_end.then(|| client.listen_until())
            }
        };
        self.all.iter().filter_map(next).filter(|at| *at > after).min()
    }
}

impl Client {
    fn new(stream: UnixStream, now: Instant) -> Self {
        Self {
            stream,
            decoder: Decoder::default(),
            out: Vec::new(),
            sent: 0,
            follows: Vec::new(),
            sends_stdin: false,
            last_progress: now,
            knows_end: false,
            dead: false,
            hung_up: false,
            since: now,
        }
    }

    /// Until when to wait for a late client's order to follow output.
    fn listen_until(&self) -> Instant {
        if self.follows.is_empty() { self.since + LATE_CLIENT_TIME } else { self.since }
    }

    /// Receives available bytes; [`next_frame`](Self::next_frame) returns the frames in them.
    pub(super) fn receive(&mut self) {
        let mut chunk = [0; 64 * 1024];
        // At most two frames ahead: the rest stays in the socket.
        while self.decoder.buffered() < 2 * MAX_DATA {
            match (&self.stream).read(&mut chunk) {
                Ok(count @ 1..) => self.decoder.extend(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Ok(0) | Err(_) => {
                    self.hung_up = true;
                    return;
                }
            }
        }
    }

    /// The next frame, unless it could be standard input that is not accepted now.
    pub(super) fn next_frame(&mut self, room: bool) -> Option<ClientFrame> {
        if self.sends_stdin && !room {
            return None;
        }
        let frame: Result<Option<ClientFrame>, DecodeError> = self.decoder.next_frame();
        match frame {
            Ok(Some(frame)) => {
                self.sends_stdin |= matches!(frame, ClientFrame::Stdin(_));
                Some(frame)
            }
            Ok(None) => None,
            Err(_) => {
                self.dead = true;
                None
            }
        }
    }

    /// Sends streams from these offsets on.
    pub(super) fn follow(&mut self, wanted: [Option<u64>; 3], spools: &[Spool; 3]) {
        self.follows.clear();
        // The job's end is reported again after the output.
        self.knows_end = false;
        // The init log first, because it begins with the program's start.
        for ((stream, from), spool) in Stream::ALL.into_iter().zip(wanted).zip(spools).rev() {
            let Some(from) = from else { continue };
            let at = if from == OUTPUT_END { spool.end() } else { from };
            self.follows.push(Follow { stream, at, ended: false });
        }
    }

    pub(super) fn notify(&mut self, notice: &Notice) {
        self.push(&SupervisorFrame::Notice(notice.clone()));
        if self.pending() > MAX_PENDING {
            self.dead = true;
        }
    }

    fn interest(&self, room: bool) -> PollFlags {
        let mut flags = PollFlags::empty();
        if (room || !self.sends_stdin) && !self.hung_up {
            flags |= PollFlags::IN;
        }
        if self.pending() > 0 {
            flags |= PollFlags::OUT;
        }
        flags
    }

    fn pump(
        &mut self,
        spools: &[Spool; 3],
        closed: [bool; 3],
        exit_message_offset: u64,
        now: Instant,
    ) {
        // Repeats until the socket is full or nothing is left.
        while !self.dead {
            let was_full = self.pending() >= BUFFER;
            let may_have_more = was_full || self.fill(spools, closed, exit_message_offset);
            self.send(now);
            if !may_have_more || self.pending() > 0 {
                break;
            }
        }
    }

    fn is_stalled(&self, now: Instant) -> bool {
        self.pending() > 0 && now.duration_since(self.last_progress) > STALL_TIMEOUT
    }

    /// Adds output of each stream to the buffer; false when there was none.
    fn fill(&mut self, spools: &[Spool; 3], closed: [bool; 3], exit_message_offset: u64) -> bool {
        let mut any = false;
        if self.follows.iter().all(|follow| follow.ended) {
            return false;
        }
        let mut chunk = vec![0; MAX_DATA];
        for at in 0..self.follows.len() {
            if self.pending() >= BUFFER || self.follows[at].ended {
                continue;
            }
            let (stream, from) = (self.follows[at].stream, self.follows[at].at);
            let number = usize::from(stream.number() - 1);
            let others_end = self.follows.iter().all(|other| other.ended || other.stream == stream);
            let room = match stream {
                Stream::Init if !others_end => exit_message_offset.saturating_sub(from),
                Stream::Stdout | Stream::Stderr | Stream::Init => u64::MAX,
            };
            if room == 0 {
                continue;
            }
            let room = chunk.len().min(usize::try_from(room).unwrap_or(usize::MAX));
            let Ok(found) = spools[number].read(from, &mut chunk[..room]) else {
                self.dead = true;
                return false;
            };
            if found.offset > from {
                let bytes = found.offset - from;
                self.push(&SupervisorFrame::Notice(Notice::Dropped { stream, from, bytes }));
            }
            self.follows[at].at = found.offset + found.count as u64;
            if found.count > 0 {
                any = true;
                let bytes = chunk[..found.count].to_vec();
                self.push(&SupervisorFrame::Output { stream, offset: found.offset, bytes });
            } else if closed[number] {
                (self.follows[at].ended, any) = (true, true);
                let end = found.offset;
                self.push(&SupervisorFrame::Notice(Notice::EndOfStream { stream, at: end }));
            }
        }
        any
    }

    fn push(&mut self, frame: &SupervisorFrame) {
        self.out.extend_from_slice(&frame.encode());
    }

    fn pending(&self) -> usize {
        self.out.len() - self.sent
    }

    fn send(&mut self, now: Instant) {
        while self.pending() > 0 {
            match (&self.stream).write(&self.out[self.sent..]) {
                Ok(count) => {
                    self.sent += count;
                    self.last_progress = now;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // The socket may still have input, which is followed by an end of file.
                Err(_) => {
                    self.hung_up |= self.stream.shutdown(Shutdown::Both).is_err();
                    self.follows.clear();
                    break;
                }
            }
        }
        self.out.clear();
        self.sent = 0;
        self.last_progress = now;
    }
}

impl AsFd for Client {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_reader_is_dropped_unless_the_job_waits_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let create = |stream| Spool::create(dir.path(), stream, kit_units::Bytes(1 << 20)).unwrap();
        let mut spools = Stream::ALL.map(create);
        spools[0].append(&vec![0; 2 * BUFFER]);
        for (waits_for_readers, remaining) in [(false, 0), (true, 1)] {
            let (ours, _theirs) = UnixStream::pair().unwrap();
            rustix::net::sockopt::set_socket_send_buffer_size(&ours, 4096).unwrap();
            ours.set_nonblocking(true).unwrap();
            let (mut clients, start) = (Clients::new(waits_for_readers), Instant::now());
            clients.all.push(Client::new(ours, start));
            clients.all[0].follow([Some(0), None, None], &spools);
            for now in [start, start + 2 * STALL_TIMEOUT] {
                clients.pump(&spools, [false; 3], u64::MAX, true, now);
            }
            assert_eq!(clients.len(), remaining);
        }
    }

    #[test]
    fn input_is_read_to_its_end_after_output_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let create = |stream| Spool::create(dir.path(), stream, kit_units::Bytes(1 << 20)).unwrap();
        let mut spools = Stream::ALL.map(create);
        spools[0].append(b"output");
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(&ClientFrame::StdinEnd.encode()).unwrap();
        theirs.shutdown(Shutdown::Both).unwrap();
        let mut clients = Clients::new(true);
        clients.all.push(Client::new(ours, Instant::now()));
        clients.all[0].follow([Some(0), None, None], &spools);
        clients.pump(&spools, [false; 3], u64::MAX, true, Instant::now());
        let client = clients.get(0).expect("its input is unread");
        client.receive();
        assert!(matches!(client.next_frame(true), Some(ClientFrame::StdinEnd)));
        clients.pump(&spools, [false; 3], u64::MAX, true, Instant::now());
        assert_eq!(clients.len(), 0);
    }

    /// Nothing else would wake the supervisor: it reads no more output while the client lags behind.
    #[test]
    fn sending_continues_after_a_full_buffer_was_sent_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let create = |stream| Spool::create(dir.path(), stream, kit_units::Bytes(1 << 20)).unwrap();
        let mut spools = Stream::ALL.map(create);
        spools[0].append(b"more");
        let (ours, _theirs) = UnixStream::pair().unwrap();
        rustix::net::sockopt::set_socket_send_buffer_size_force(&ours, 4 * BUFFER).unwrap();
        ours.set_nonblocking(true).unwrap();
        let mut client = Client::new(ours, Instant::now());
        client.follow([Some(0), None, None], &spools);
        client.out = vec![0; BUFFER];
        client.pump(&spools, [false; 3], u64::MAX, Instant::now());
        assert_eq!((client.follows[0].at, client.pending()), (4, 0));
    }
}
