//! Submits one email, with STARTTLS (RFC 3207) or implicit TLS (RFC 8314). `kit-egress` connects and adds TLS, and
//! lettre speaks SMTP on its stream.
//!
//! Errors have the server's status codes but none of its text: users may send to a private server, but not read it.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use kit_egress::{Egress, TlsStream};
use lettre::Address;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Starttls};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::response::Response;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::destination::Failure;
use crate::store::alert_channels::Destination;

/// The schemes of URLs.
pub(super) const STARTTLS: &str = "smtp";
pub(super) const TLS: &str = "smtps";
pub(super) const PLAIN: &str = "smtp+plain";

const MAX_ADDRESS: usize = 254;

/// Whether the text is an address that needs no quoting in commands and headers.
pub(super) fn is_address(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"@.-_+='".contains(&byte);
    text.len() <= MAX_ADDRESS && text.bytes().all(is_plain) && text.parse::<Address>().is_ok()
}

pub(super) async fn send(egress: &Egress, to: &Destination, email: &[u8]) -> Result<(), Failure> {
    let url = &to.url;
    let mut stream = egress.connect(url).await?;
    if url.scheme() == PLAIN {
        return Session::open(Box::new(stream), to).await?.submit(email).await;
    }

    let mut greeting: &'static [u8] = b"";
    if url.scheme() == STARTTLS {
        stream = start_tls(stream, to).await?;
        greeting = b"220 ready\r\n";
    }
    let stream = egress.tls(url, to.ca.as_deref())?.handshake(url, stream).await?;
    let mut session = Session::open(Box::new(Secure { greeting, stream }), to).await?;
    if let Some(credentials) = url.credentials() {
        session.log_in(&credentials.into()).await?;
    }
    session.submit(email).await
}

/// Returns the stream when the server waits for the handshake. lettre never returns a stream, so it gets a second
/// descriptor. What it has buffered, which an attacker could have injected, is dropped with its session.
async fn start_tls(stream: TcpStream, to: &Destination) -> Result<TcpStream, Failure> {
    let failed = |error: io::Error| failure(to, &format!("cannot be connected to: {error}"));
    let socket = stream.into_std().map_err(failed)?;
    let copy = socket.try_clone().and_then(TcpStream::from_std).map_err(failed)?;

    let mut session = Session::open(Box::new(copy), to).await?;
    if !session.connection.can_starttls() {
        return Err(failure(to, "does not offer STARTTLS"));
    }
    expect(to, "STARTTLS", session.connection.command(Starttls).await, 220)?;
    TcpStream::from_std(socket).map_err(failed)
}

struct Session<'a> {
    connection: AsyncSmtpConnection,
    to: &'a Destination,
}

impl<'a> Session<'a> {
    /// Reads the greeting, and sends `EHLO`.
    async fn open(stream: Box<dyn AsyncTokioStream>, to: &'a Destination) -> Result<Self, Failure> {
        let name = ClientId::Domain(to.from.rsplit('@').next().unwrap_or_default().to_owned());
        let connection = AsyncSmtpConnection::connect_with_transport(stream, &name).await;
        let connection = connection.map_err(|error| refusal(to, "the connection", &error))?;
        Ok(Self { connection, to })
    }

    async fn log_in(&mut self, credentials: &Credentials) -> Result<(), Failure> {
        if self.connection.server_info().get_auth_mechanism(DEFAULT_MECHANISMS).is_none() {
            return Err(failure(self.to, "offers neither AUTH PLAIN nor AUTH LOGIN"));
        }
        let reply = self.connection.auth(DEFAULT_MECHANISMS, credentials).await;
        expect(self.to, "the login", reply, 235)
    }

    /// A recipient that is rejected for good does not keep the email from the others, as it would with lettre's `send`.
    async fn submit(self, email: &[u8]) -> Result<(), Failure> {
        let Self { mut connection, to } = self;
        let sender = Mail::new(to.from.parse().ok(), Vec::new());
        expect(to, "the sender", connection.command(sender).await, 250)?;

        let mut is_accepted = false;
        let mut rejection = None;
        for address in &to.to {
            let Ok(recipient) = address.parse::<Address>() else {
                rejection = Some(Failure::temporary(format!("invalid recipient {address}")));
                continue;
            };
            let Err(error) = connection.command(Rcpt::new(recipient, Vec::new())).await else {
                is_accepted = true;
                continue;
            };
            let refused = refusal(to, &format!("the recipient {address}"), &error);
            if !error.is_permanent() {
                return Err(refused);
            }
            rejection = Some(refused);
        }

        if is_accepted {
            expect(to, "the message", connection.command(Data).await, 354)?;
            let reply = connection.message(email).await;
            let is_final = reply.as_ref().is_err_and(Error::is_permanent);
            expect(to, "the message", reply, 250)
                .map_err(|failure| Failure { is_final, ..failure })?;
        }
        // The email is accepted, so a server that hangs now must not cause a repetition.
        drop(connection.quit().now_or_never());
        rejection.map_or(Ok(()), |failure| Err(Failure { is_final: is_accepted, ..failure }))
    }
}

fn expect(
    to: &Destination,
    what: &str,
    reply: Result<Response, Error>,
    code: u16,
) -> Result<(), Failure> {
    match reply {
        Ok(reply) if reply.has_code(code) => Ok(()),
        Ok(reply) => Err(failure(to, &format!("refused {what} with status {}", reply.code()))),
        Err(error) => Err(refusal(to, what, &error)),
    }
}

/// lettre's own message quotes the server, so only the codes are taken from it.
fn refusal(to: &Destination, what: &str, error: &Error) -> Failure {
    let Some(code) = error.status() else {
        return failure(to, "sent no valid SMTP response");
    };
    let is_enhanced_code = |word: &&str| {
        word.split('.').count() == 3 && word.split('.').all(|part| part.parse::<u8>().is_ok())
    };
    let text = error.source().map(ToString::to_string).unwrap_or_default();
    let enhanced = text.split(' ').next().filter(is_enhanced_code);
    let enhanced = enhanced.map(|code| format!(" ({code})")).unwrap_or_default();
    failure(to, &format!("refused {what} with status {code}{enhanced}"))
}

fn failure(to: &Destination, what: &str) -> Failure {
    Failure::temporary(format!("{} {what}", to.url.host()))
}

/// A TLS stream for lettre, which begins every session by reading a greeting. A server sends none after STARTTLS, so
/// `greeting` is read first.
#[derive(Debug)]
struct Secure {
    greeting: &'static [u8],
    stream: TlsStream,
}

impl AsyncTokioStream for Secure {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().0.peer_addr()
    }
}

impl AsyncRead for Secure {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.greeting.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            Pin::new(&mut self.greeting).poll_read(context, buffer)
        }
    }
}

impl AsyncWrite for Secure {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
