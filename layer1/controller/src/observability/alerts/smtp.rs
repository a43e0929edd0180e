//! Submits one email (RFC 5321), with STARTTLS (RFC 3207) or implicit TLS (RFC 8314) and AUTH (RFC 4954).
//!
//! Errors have the server's status codes but none of its text: users may send to a private server, but not read it.

use data_encoding::BASE64;
use kit_egress::Egress;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

use super::destination::Failure;
use crate::store::alert_channels::Destination;

/// The schemes of URLs.
pub(super) const STARTTLS: &str = "smtp";
pub(super) const TLS: &str = "smtps";
pub(super) const PLAIN: &str = "smtp+plain";

const MAX_LINE: u64 = 1000;
const MAX_LINES: usize = 100;
const MAX_ADDRESS: usize = 254;

/// Whether the text is an address that needs no quoting in commands and headers.
pub(super) fn is_address(text: &str) -> bool {
    let has_only = |part: &str, others: &[u8]| {
        !part.is_empty()
            && part.bytes().all(|it| it.is_ascii_alphanumeric() || others.contains(&it))
    };
    let is_valid = |(user, domain)| has_only(user, b".-_+='") && has_only(domain, b".-");
    text.len() <= MAX_ADDRESS && text.split_once('@').is_some_and(is_valid)
}

pub(super) fn domain(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

/// `email` ends with a line break, and none of its lines starts with a dot.
pub(super) async fn send(egress: &Egress, to: &Destination, email: &str) -> Result<(), Failure> {
    let url = &to.url;
    let mut plain = Session { stream: BufReader::new(egress.connect(url).await?), to };
    if url.scheme() != TLS {
        plain.expect("the connection", None, 220).await?;
        let extensions = plain.hello().await?;
        if url.scheme() == PLAIN {
            return plain.submit(email).await;
        }
        if !extensions.iter().any(|line| line == "STARTTLS") {
            return Err(plain.failure("does not offer STARTTLS"));
        }
        plain.expect("STARTTLS", Some("STARTTLS"), 220).await?;
    }
    // This discards what was buffered, which an attacker could have injected before the handshake.
    let stream = plain.stream.into_inner();
    let stream = egress.tls(url, to.ca.as_deref())?.handshake(url, stream).await?;
    let mut secure = Session { stream: BufReader::new(stream), to };
    if url.scheme() == TLS {
        secure.expect("the connection", None, 220).await?;
    }
    let extensions = secure.hello().await?;
    if let Some((user, password)) = url.credentials() {
        secure.log_in(&extensions, user, password).await?;
    }
    secure.submit(email).await
}

struct Session<'a, S> {
    stream: BufReader<S>,
    to: &'a Destination,
}

struct Reply {
    code: u16,
    /// In upper case, without their codes.
    lines: Vec<String>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<'_, S> {
    /// Returns the server's extensions.
    async fn hello(&mut self) -> Result<Vec<String>, Failure> {
        let command = format!("EHLO {}", domain(&self.to.from));
        Ok(self.expect("EHLO", Some(&command), 250).await?.lines)
    }

    async fn log_in(
        &mut self,
        extensions: &[String],
        user: &str,
        password: &str,
    ) -> Result<(), Failure> {
        const LOGIN: &str = "the login";
        let offers = |mechanism: &str| {
            let mut lists = extensions.iter().filter_map(|line| line.strip_prefix("AUTH "));
            lists.any(|list| list.split(' ').any(|offered| offered == mechanism))
        };
        let last = if offers("PLAIN") {
            format!("AUTH PLAIN {}", BASE64.encode(format!("\0{user}\0{password}").as_bytes()))
        } else if offers("LOGIN") {
            self.expect(LOGIN, Some("AUTH LOGIN"), 334).await?;
            self.expect(LOGIN, Some(&BASE64.encode(user.as_bytes())), 334).await?;
            BASE64.encode(password.as_bytes())
        } else {
            return Err(self.failure("offers neither AUTH PLAIN nor AUTH LOGIN"));
        };
        self.expect(LOGIN, Some(&last), 235).await.map(drop)
    }

    /// A recipient that is rejected for good does not keep the email from the others.
    async fn submit(&mut self, email: &str) -> Result<(), Failure> {
        let Destination { from, to, .. } = self.to;
        self.expect("the sender", Some(&format!("MAIL FROM:<{from}>")), 250).await?;
        let (mut is_accepted, mut rejection) = (false, None);
        for address in to {
            let reply = self.exchange(Some(&format!("RCPT TO:<{address}>"))).await?;
            let refusal = self.refusal(&format!("the recipient {address}"), &reply);
            match reply.code {
                250 | 251 => is_accepted = true,
                500.. => rejection = Some(refusal),
                _ => return Err(refusal),
            }
        }
        if is_accepted {
            self.expect("the message", Some("DATA"), 354).await?;
            let reply = self.exchange(Some(&format!("{email}."))).await?;
            if reply.code != 250 {
                return Err(Failure {
                    is_final: reply.code >= 500,
                    ..self.refusal("the message", &reply)
                });
            }
        }
        // The email is accepted, so a server that hangs now must not cause a repetition.
        drop(self.write("QUIT").await);
        rejection.map_or(Ok(()), |failure| Err(Failure { is_final: is_accepted, ..failure }))
    }

    async fn expect(
        &mut self,
        what: &str,
        line: Option<&str>,
        code: u16,
    ) -> Result<Reply, Failure> {
        let reply = self.exchange(line).await?;
        if reply.code == code { Ok(reply) } else { Err(self.refusal(what, &reply)) }
    }

    async fn exchange(&mut self, line: Option<&str>) -> Result<Reply, Failure> {
        if let Some(line) = line
            && self.write(line).await.is_err()
        {
            return Err(self.failure("closed the connection"));
        }
        let reply = self.read().await;
        reply.ok_or_else(|| self.failure("sent no valid SMTP response"))
    }

    async fn write(&mut self, line: &str) -> std::io::Result<()> {
        self.stream.write_all(format!("{line}\r\n").as_bytes()).await?;
        self.stream.flush().await
    }

    async fn read(&mut self) -> Option<Reply> {
        let mut lines = Vec::new();
        while lines.len() < MAX_LINES {
            let mut bytes = Vec::new();
            (&mut self.stream).take(MAX_LINE).read_until(b'\n', &mut bytes).await.ok()?;
            let line = String::from_utf8_lossy(bytes.strip_suffix(b"\n")?).to_ascii_uppercase();
            let (code, rest) = line.trim_end().split_at_checked(3)?;
            let code = code.parse().ok()?;
            lines.push(rest.get(1..).unwrap_or_default().to_owned());
            if !rest.starts_with('-') {
                return Some(Reply { code, lines });
            }
        }
        None
    }

    fn refusal(&self, what: &str, reply: &Reply) -> Failure {
        let is_enhanced_code = |word: &&str| {
            word.split('.').count() == 3 && word.split('.').all(|part| part.parse::<u8>().is_ok())
        };
        let word = reply.lines.first().and_then(|line| line.split(' ').next());
        let enhanced = word.filter(is_enhanced_code).map(|code| format!(" ({code})"));
        let (code, enhanced) = (reply.code, enhanced.unwrap_or_default());
        self.failure(&format!("refused {what} with status {code}{enhanced}"))
    }

    fn failure(&self, what: &str) -> Failure {
        Failure::temporary(format!("{} {what}", self.to.url.host()))
    }
}
