//! Programs that listen or dial.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Programs that cause load end by themselves, after this time or this many rounds.
const LOAD_TIME: Duration = Duration::from_secs(60);
const LOAD_ROUNDS: usize = 2_000_000;

pub(crate) fn port() -> u16 {
    std::env::var("PORT").ok().and_then(|port| port.parse().ok()).unwrap_or(8080)
}

pub(crate) fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Greets with what tells one job from another.
pub(crate) fn hello() -> ExitCode {
    let greeting = greeting();
    http(move |_| greeting.clone())
}

pub(crate) fn greeting() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!(
        "Hello from Flynn on port {} from container {} release {}\n",
        port(),
        host.trim(),
        variable("FLYNN_RELEASE_ID")
    )
}

/// Takes as many milliseconds as the path says: `/5000`.
pub(crate) fn slow() -> ExitCode {
    http(|path| {
        let wait: u64 = path.trim_start_matches('/').parse().unwrap_or(0);
        std::thread::sleep(Duration::from_millis(wait));
        format!("waited {wait}\n")
    })
}

/// Answers every request with 16 MB, which it does not hold in memory.
pub(crate) fn large() -> ExitCode {
    const LENGTH: u64 = 16 << 20;
    let Ok(listener) = TcpListener::bind(("0.0.0.0", port())) else { return ExitCode::from(1) };
    for mut stream in listener.incoming().flatten() {
        std::thread::spawn(move || {
            Request::read(&mut BufReader::new(stream.try_clone().ok()?))?;
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {LENGTH}\r\n\r\n"
            )
            .ok()?;
            std::io::copy(&mut std::io::repeat(b'x').take(LENGTH), &mut stream).ok()
        });
    }
    ExitCode::SUCCESS
}

/// A HTTP/1.1 server with keep-alive and one answer.
pub(crate) fn http(answer: impl Fn(&str) -> String + Send + Sync + 'static) -> ExitCode {
    let Ok(listener) = TcpListener::bind(("0.0.0.0", port())) else { return ExitCode::from(1) };
    let answer = std::sync::Arc::new(answer);
    for stream in listener.incoming().flatten() {
        let answer = answer.clone();
        std::thread::spawn(move || serve(&stream, &*answer));
    }
    ExitCode::SUCCESS
}

fn serve(stream: &TcpStream, answer: &dyn Fn(&str) -> String) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    loop {
        let request = Request::read(&mut reader)?;
        reply(stream, "200 OK", &answer(&request.path))?;
    }
}

/// What matters of a request; its body is read and forgotten.
pub(crate) struct Request {
    pub(crate) path: String,
    /// The key of a WebSocket handshake.
    pub(crate) websocket: Option<String>,
}

impl Request {
    /// None at the end of the connection.
    pub(crate) fn read(reader: &mut BufReader<TcpStream>) -> Option<Self> {
        Self::read_into(reader, &mut std::io::sink())
    }

    fn read_into(
        reader: &mut BufReader<TcpStream>,
        body: &mut impl std::io::Write,
    ) -> Option<Self> {
        let mut first = String::new();
        if reader.read_line(&mut first).ok()? == 0 {
            return None;
        }
        let path = first.split(' ').nth(1).unwrap_or("/").to_owned();
        let (mut length, mut websocket) = (0, None);
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).ok()?;
            if line.trim().is_empty() {
                break;
            }
            let Some((name, value)) = line.trim().split_once(':') else { continue };
            match name.to_ascii_lowercase().as_str() {
                "content-length" => length = value.trim().parse().ok()?,
                "sec-websocket-key" => websocket = Some(value.trim().to_owned()),
                _ => {}
            }
        }
        std::io::copy(&mut reader.take(length), body).ok()?;
        Some(Self { path, websocket })
    }
}

/// Sends a whole answer.
pub(crate) fn reply(mut stream: &TcpStream, status: &str, body: &str) -> Option<()> {
    let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(format!("{head}{body}").as_bytes()).ok()
}

/// Sends every line back.
pub(crate) fn echo() -> ExitCode {
    let Ok(listener) = TcpListener::bind(("0.0.0.0", port())) else { return ExitCode::from(1) };
    for stream in listener.incoming().flatten() {
        std::thread::spawn(move || {
            let mut reader = stream.try_clone().ok()?;
            let mut writer = stream;
            std::io::copy(&mut reader, &mut writer).ok()
        });
    }
    ExitCode::SUCCESS
}

/// Says for each `host:port` whether a connection could be made: `ADDRESS open|closed`. All are tried at
/// once, for the closed ones take their time.
pub(crate) fn dial(addresses: &[String]) -> ExitCode {
    let is_open = |address: &str| {
        let resolved = address.to_socket_addrs().ok().and_then(|mut found| found.next());
        resolved.is_some_and(|to| TcpStream::connect_timeout(&to, Duration::from_secs(2)).is_ok())
    };
    std::thread::scope(|scope| {
        let tries: Vec<_> =
            addresses.iter().map(|address| (address, scope.spawn(|| is_open(address)))).collect();
        for (address, dialled) in tries {
            let open = dialled.join().unwrap_or(false);
            println!("{address} {}", if open { "open" } else { "closed" });
        }
    });
    ExitCode::SUCCESS
}

/// Opens connections to the job's own address as fast as it can.
pub(crate) fn connect_to_itself() -> ExitCode {
    let Ok(listener) = TcpListener::bind((variable("EXTERNAL_IP"), 0)) else {
        return ExitCode::from(1);
    };
    repeat(|| {
        let _open = TcpStream::connect_timeout(&listener.local_addr()?, Duration::from_secs(1))?;
        listener.accept().map(drop)
    })
}

/// Asks the job's name server for a name that it answers itself, without waiting for the answers.
pub(crate) fn look_up() -> ExitCode {
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x08postgres\x09discoverd\0\0\x01\0\x01";
    let settings = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let server = settings.lines().find_map(|line| line.strip_prefix("nameserver "));
    // Only the host's own server, which is in the job's subnet.
    let (own, subnet) =
        (variable("EXTERNAL_IP"), |ip: &str| ip.rsplit_once('.').map(|parts| parts.0.to_owned()));
    let server = server.filter(|server| subnet(server) == subnet(&own));
    let (Some(server), Ok(socket)) = (server, UdpSocket::bind("0.0.0.0:0")) else {
        return ExitCode::from(1);
    };
    repeat(|| socket.send_to(QUERY, (server, 53)).map(drop))
}

fn repeat(round: impl Fn() -> std::io::Result<()>) -> ExitCode {
    let started = Instant::now();
    let rounds = (0..LOAD_ROUNDS).take_while(|_| started.elapsed() < LOAD_TIME);
    println!("{} rounds succeeded", rounds.filter(|_| round().is_ok()).count());
    ExitCode::SUCCESS
}

/// Prints the body of every request, as a receiver of a log drain would store it.
pub(crate) fn print_bodies() -> ExitCode {
    let Ok(listener) = TcpListener::bind(("0.0.0.0", port())) else { return ExitCode::from(1) };
    for stream in listener.incoming().flatten() {
        std::thread::spawn(move || -> Option<()> {
            let mut reader = BufReader::new(stream.try_clone().ok()?);
            loop {
                let mut body = Vec::new();
                Request::read_into(&mut reader, &mut body)?;
                // An unterminated line would not reach the log.
                if body.last().is_some_and(|byte| *byte != b'\n') {
                    body.push(b'\n');
                }
                std::io::stdout().write_all(&body).ok()?;
                reply(&stream, "200 OK", "")?;
            }
        });
    }
    ExitCode::SUCCESS
}

/// Returns each datagram that arrives on port 5353.
pub(crate) fn echo_datagrams() -> ExitCode {
    let Ok(socket) = std::net::UdpSocket::bind("0.0.0.0:5353") else { return ExitCode::from(1) };
    let mut buffer = [0; 1500];
    while let Ok((length, peer)) = socket.recv_from(&mut buffer) {
        drop(socket.send_to(&buffer[..length], peer));
    }
    ExitCode::from(1)
}

/// Sends a text to an address over UDP, and prints the response.
pub(crate) fn send_datagram(args: &[String]) -> ExitCode {
    let [address, text] = args else { return ExitCode::from(64) };
    let call = || -> std::io::Result<String> {
        let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(address)?;
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
        socket.send(text.as_bytes())?;
        let mut buffer = [0; 1500];
        let length = socket.recv(&mut buffer)?;
        Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    call().map(|response| println!("{response}")).map_or(ExitCode::from(1), |()| ExitCode::SUCCESS)
}
