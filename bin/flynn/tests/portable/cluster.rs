//! A fake controller and git server. Clients reach it as their HTTPS proxy, so its domain needs no DNS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kit_clock::{Clock as _, SystemClock};
use kit_tls::{Authority, Validity, server_config};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

pub(crate) const DOMAIN: &str = "flynn.test";
pub(crate) const KEY: &str = "secret";
/// The header for `user` with [`KEY`], in lower case.
const GIT_AUTHORIZATION: &str = "authorization: basic dxnlcjpzzwnyzxq=";

/// The one job, which reads all its input, prints its output and exits.
#[derive(Default)]
pub(crate) struct Job {
    pub(crate) input: Vec<u8>,
    pub(crate) output: Vec<u8>,
    pub(crate) status: u32,
}

pub(crate) struct Cluster {
    pub(crate) address: SocketAddr,
    pub(crate) pin: String,
    pub(crate) ca: String,
    /// The CA of the dashboard's certificate.
    pub(crate) public_ca: String,
    pub(crate) job: Mutex<Job>,
    tls: Arc<ServerConfig>,
}

/// Selects the certificate as a router does.
#[derive(Debug)]
struct Certificates {
    cluster: Arc<CertifiedKey>,
    dashboard: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_dashboard = hello.server_name()?.starts_with("dashboard.");
        Some(Arc::clone(if is_dashboard { &self.dashboard } else { &self.cluster }))
    }
}

impl Cluster {
    pub(crate) fn start() -> Arc<Self> {
        let validity = Validity::starting(SystemClock::start().wall(), Duration::from_secs(86_400));
        let authority = Authority::generate("test cluster", validity).unwrap();
        let identity = authority.issue(&[&format!("*.{DOMAIN}")], validity).unwrap();
        let public = Authority::generate("public", validity).unwrap();
        let dashboard = public.issue(&[&format!("dashboard.{DOMAIN}")], validity).unwrap();
        let mut tls = ServerConfig::clone(&server_config(&identity).unwrap());
        let (cluster, dashboard) = (identity.certified_key(), dashboard.certified_key());
        tls.cert_resolver = Arc::new(Certificates { cluster, dashboard });
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let cluster = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            pin: identity.pin().to_string(),
            ca: authority.cert_pem().to_owned(),
            public_ca: public.cert_pem().to_owned(),
            job: Mutex::default(),
            tls: Arc::new(tls),
        });
        let server = cluster.clone();
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let server = server.clone();
                // Some tests make the client give up, and check its error instead.
                std::thread::spawn(move || server.serve(connection));
            }
        });
        cluster
    }

    fn serve(&self, mut connection: TcpStream) -> io::Result<()> {
        read_request(&mut BufReader::new(&connection))?;
        connection.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let tls = ServerConnection::new(self.tls.clone()).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(tls, connection));
        let head = read_request(&mut stream)?;
        let header = |name| head.iter().find(|line| line.starts_with(name));
        let (status, extra, body) = if let Some(upgrade) = header("upgrade:") {
            write!(
                stream.get_mut(),
                "HTTP/1.1 101 OK\r\nconnection: upgrade\r\n{upgrade}\r\n\r\n"
            )?;
            return self.run_job(&mut stream);
        } else if head[0].starts_with("get /ca-cert ") {
            (200, "content-type: text/plain", self.ca.as_str())
        } else if head[0].starts_with("get /ping ") {
            (200, concat!("flynn-version: ", env!("CARGO_PKG_VERSION")), "")
        } else if header(GIT_AUTHORIZATION).is_some() {
            let kind = "content-type: application/x-git-upload-pack-advertisement";
            (200, kind, "001e# service=git-upload-pack\n00000000")
        } else {
            (401, "www-authenticate: Basic realm=\"git\"", "")
        };
        let (stream, length) = (stream.get_mut(), body.len());
        write!(stream, "HTTP/1.1 {status} X\r\n{extra}\r\nconnection: close\r\n")?;
        write!(stream, "content-length: {length}\r\n\r\n{body}")?;
        stream.conn.send_close_notify();
        stream.flush()
    }

    /// Speaks the frames of an attached job: type 3 is data of a stream, and type 5 the exit status.
    fn run_job(&self, stream: &mut BufReader<impl Read + Write>) -> io::Result<()> {
        let mut input = Vec::new();
        loop {
            let mut start = [0; 6];
            stream.read_exact(&mut start)?;
            assert_eq!(start[..2], [3, 0]);
            let length = u32::from_be_bytes(start[2..].try_into().unwrap());
            if stream.take(length.into()).read_to_end(&mut input)? == 0 {
                break;
            }
        }
        let frames = {
            let mut job = self.job.lock().unwrap();
            job.input = input;
            let length = u32::try_from(job.output.len()).unwrap().to_be_bytes();
            [&[3, 1], &length[..], &job.output, &[5], &job.status.to_be_bytes()].concat()
        };
        stream.get_mut().write_all(&frames)?;
        stream.get_mut().flush()
    }
}

/// Returns the lines of a request's head in lower case, and skips its body.
fn read_request(stream: &mut impl BufRead) -> io::Result<Vec<String>> {
    let lines = stream.lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head = lines.map(|line| Ok(line?.to_lowercase())).collect::<io::Result<Vec<_>>>()?;
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    io::copy(&mut stream.take(length.unwrap_or(0)), &mut io::sink())?;
    if head.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(head) }
}
