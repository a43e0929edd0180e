//! Health checks over TLS, which supervisors leave to the daemon. While no daemon runs, their last
//! result counts.

use std::net::SocketAddr;

use bytes::Bytes;
use host_container::protocol::HttpsCheck;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// How many bytes of a body are searched for the expected text.
const BODY_SEARCHED: usize = 5120;

/// Whether the service gives the expected answer.
pub(super) async fn is_healthy(check: &HttpsCheck) -> bool {
    match tokio::time::timeout(check.timeout, ask(check)).await {
        Ok(Ok(is_expected)) => is_expected,
        Ok(Err(error)) => {
            tracing::debug!(addr = %check.addr, %error, "https check failed");
            false
        }
        Err(_) => false,
    }
}

/// Sends one request on one connection to the job's address. The daemon is a trusted caller of the
/// platform's APIs, so neither the check's host and path nor a redirect may select the destination.
async fn ask(check: &HttpsCheck) -> Result<bool, Error> {
    let addr: SocketAddr = check.addr.parse()?;
    let host = if check.host.is_empty() { addr.ip().to_string() } else { check.host.clone() };
    let path = if check.path.is_empty() { "/" } else { &check.path };
    if !path.starts_with('/') {
        return Err("the path does not begin with a slash".into());
    }
    let name = ServerName::try_from(host.clone()).unwrap_or_else(|_| addr.ip().into());
    let request = http::Request::get(path).header(http::header::HOST, host);
    let headers = check.headers.iter();
    let request = headers.fold(request, |request, (name, value)| request.header(name, value));
    let request = request.body(Empty::<Bytes>::new())?;
    let connector = TlsConnector::from(kit_tls::client_config_unverified());
    let stream = connector.connect(name, TcpStream::connect(addr).await?).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut result =
        std::pin::pin!(async { matches_check(sender.send_request(request).await?, check).await });
    tokio::select! {
        result = &mut result => result,
        // What was received before the connection closed can still be read.
        _ = connection => result.await,
    }
}

async fn matches_check(
    response: http::Response<Incoming>,
    check: &HttpsCheck,
) -> Result<bool, Error> {
    if response.status().as_u16() != check.expect_status {
        return Ok(false);
    }
    let (mut frames, mut body) = (response.into_body(), Vec::new());
    while body.len() < BODY_SEARCHED && !has(&body, &check.expect_text) {
        let Some(frame) = frames.frame().await else { break };
        body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        body.truncate(BODY_SEARCHED);
    }
    Ok(has(&body, &check.expect_text))
}

fn has(body: &[u8], text: &str) -> bool {
    text.is_empty() || body.windows(text.len()).any(|window| window == text.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kit_clock::Clock as _;
    use kit_tls::{Authority, Validity};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// A TLS server with a self-signed certificate.
    async fn server(tasks: &kit_tasks::Tasks) -> SocketAddr {
        let now = kit_clock::SystemClock::start().wall();
        let validity = Validity::starting(now, Duration::from_secs(3600));
        let identity = Authority::generate("test", validity).unwrap();
        let identity = identity.issue(&["check.test"], validity).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(kit_tls::server_config(&identity).unwrap());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tasks.spawn("server", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let mut head = vec![0; 4096];
                let count = stream.read(&mut head).await.unwrap_or(0);
                let status = match String::from_utf8_lossy(&head[..count]).split(' ').nth(1) {
                    Some("/ok") => "200 OK",
                    Some("/moved") => "302 Found\r\nlocation: /ok",
                    _ => "404 Not Found",
                };
                let text = format!("HTTP/1.1 {status}\r\ncontent-length: 7\r\n\r\nhealthy");
                drop(stream.write_all(text.as_bytes()).await);
                drop(stream.shutdown().await);
            }
        });
        addr
    }

    #[tokio::test]
    async fn health_checks_accept_any_certificate_and_check_status_and_text() {
        kit_tls::install_provider();
        let tasks = kit_tasks::Tasks::root("test");
        let addr = server(&tasks).await.to_string();
        let check = |path: &str, text: &str| HttpsCheck {
            check: 0,
            addr: addr.clone(),
            host: "check.test".to_owned(),
            path: path.to_owned(),
            expect_status: 200,
            expect_text: text.to_owned(),
            headers: Vec::new(),
            timeout: Duration::from_secs(30),
        };
        assert!(is_healthy(&check("/ok", "")).await);
        assert!(is_healthy(&check("/ok", "healthy")).await);
        assert!(!is_healthy(&check("/ok", "sick")).await);
        assert!(!is_healthy(&check("/", "")).await);
        let nobody = HttpsCheck { addr: "127.0.0.1:1".to_owned(), ..check("/ok", "") };
        assert!(!is_healthy(&nobody).await);
        tasks.stop();
    }

    #[tokio::test]
    async fn a_check_reaches_only_the_jobs_address_and_follows_no_redirect() {
        kit_tls::install_provider();
        let tasks = kit_tasks::Tasks::root("test");
        let job = server(&tasks).await;
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        other.set_nonblocking(true).unwrap();
        let elsewhere = other.local_addr().unwrap();
        let check = |host: &str, path: &str, expect_status| HttpsCheck {
            check: 0,
            addr: job.to_string(),
            host: host.to_owned(),
            path: path.to_owned(),
            expect_status,
            expect_text: String::new(),
            headers: Vec::new(),
            timeout: Duration::from_secs(30),
        };
        assert!(!is_healthy(&check("", "/moved", 200)).await);
        assert!(is_healthy(&check("", "/moved", 302)).await);
        for prefix in ["http://", "https://", "//"] {
            assert!(!is_healthy(&check("", &format!("{prefix}{elsewhere}/ok"), 200)).await);
        }
        for host in [elsewhere.to_string(), format!("{elsewhere}/")] {
            assert!(is_healthy(&check(&host, "/ok", 200)).await, "{host} is only a header");
        }
        assert_eq!(other.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
        tasks.stop();
    }
}
