//! A client for the few commands that the platform sends to Valkey. None of them returns an array.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpStream, UnixStream};

/// A primary that is busy with one command for longer than this is replaced.
const TIMEOUT: Duration = Duration::from_secs(5);
const AUTH_RETRIES: u32 = 2;
/// The maximum length of a response.
const MAX_RESPONSE: u64 = 1 << 20;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("the connection to Valkey failed")]
    Io(#[from] io::Error),
    #[error("Valkey did not respond within {TIMEOUT:?}")]
    Timeout,
    /// The server's error, which begins with a code such as `NOREPLICAS`.
    #[error("Valkey returned an error: {0}")]
    Refused(String),
    #[error("unexpected response from Valkey")]
    Protocol,
}

pub(crate) trait Socket:
    AsyncRead + AsyncWrite + Send + Sync + Unpin + std::fmt::Debug
{
}
impl Socket for TcpStream {}
impl Socket for UnixStream {}

/// A connection. It must be discarded after a call that timed out or was cancelled.
#[derive(Debug)]
pub struct Connection(pub(crate) BufReader<Box<dyn Socket>>);

impl Connection {
    /// Connects to `host:port` and authenticates.
    /// A replica regularly disconnects the apps' user, to which a connection belongs until it has authenticated. So a
    /// connection that is closed meanwhile is opened again.
    pub async fn open(addr: &str, user: &str, password: &str) -> Result<Self, CommandError> {
        let mut retries = 0..AUTH_RETRIES;
        loop {
            let socket = with_timeout(async { Ok(TcpStream::connect(addr).await?) }).await?;
            let mut connection = Self(BufReader::new(Box::new(socket)));
            match connection.call(&["AUTH", user, password]).await {
                Err(CommandError::Io(_)) if retries.next().is_some() => {}
                result => return result.map(|_| connection),
            }
        }
    }

    pub(crate) async fn open_unix(path: &Path) -> Result<Self, CommandError> {
        Ok(Self(BufReader::new(Box::new(UnixStream::connect(path).await?))))
    }

    /// Returns the response as text, which is empty for nil.
    pub async fn call(&mut self, command: &[&str]) -> Result<String, CommandError> {
        with_timeout(self.call_without_timeout(command)).await
    }

    pub(crate) async fn call_without_timeout(
        &mut self,
        command: &[&str],
    ) -> Result<String, CommandError> {
        self.send(command).await?;
        let line = self.read_line().await?;
        match line.split_at_checked(1).ok_or(CommandError::Protocol)? {
            ("+" | ":", text) => Ok(text.to_owned()),
            ("$", "-1") => Ok(String::new()),
            ("$", length) => {
                let length = length.parse::<usize>().ok();
                let length = length.filter(|length| *length as u64 <= MAX_RESPONSE);
                let length = length.ok_or(CommandError::Protocol)?;
                let mut text = vec![0; length + 2];
                self.0.read_exact(&mut text).await?;
                Ok(String::from_utf8_lossy(&text[..length]).into_owned())
            }
            _ => Err(CommandError::Protocol),
        }
    }

    pub(crate) async fn info(&mut self) -> Result<Info, CommandError> {
        self.call(Info::COMMAND).await.map(Info)
    }

    pub(crate) async fn send(&mut self, command: &[&str]) -> io::Result<()> {
        let words: String =
            command.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        self.0.write_all(format!("*{}\r\n{words}", command.len()).as_bytes()).await
    }

    /// The next line without its ending. An error response is an error.
    pub(crate) async fn read_line(&mut self) -> Result<String, CommandError> {
        let mut line = String::new();
        (&mut self.0).take(MAX_RESPONSE).read_line(&mut line).await?;
        if !line.ends_with('\n') {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        match line.trim_end().strip_prefix('-') {
            Some(error) => Err(CommandError::Refused(error.to_owned())),
            None => Ok(line.trim_end().to_owned()),
        }
    }
}

async fn with_timeout<T>(
    call: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    tokio::time::timeout(TIMEOUT, call).await.unwrap_or(Err(CommandError::Timeout))
}

/// The response to `INFO`.
#[derive(Debug)]
pub(crate) struct Info(pub String);

/// A replica that has received a copy and now receives changes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Replica<'a> {
    /// What it announced as its address.
    pub name: &'a str,
    /// Seconds since its last acknowledgement.
    pub lag: u64,
}

impl Info {
    pub(crate) const COMMAND: &[&str] =
        &["INFO", "server", "clients", "memory", "persistence", "replication"];

    /// A field's value, which is empty if the field is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        let value = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.unwrap_or_default()
    }

    pub(crate) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.number(name) != 0
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.text("role") == "slave"
    }

    /// Whether this replica is connected to its upstream and has its data.
    pub(crate) fn is_linked(&self) -> bool {
        self.text("master_link_status") == "up"
    }

    pub(crate) fn offset(&self) -> u64 {
        self.number("master_repl_offset")
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = Replica<'_>> {
        self.0.lines().filter_map(|line| {
            let (_, fields) = line.strip_prefix("slave")?.split_once(':')?;
            let field = |name: &str| fields.split(',').find_map(|field| field.strip_prefix(name));
            let replica = Replica { name: field("ip=")?, lag: field("lag=")?.parse().ok()? };
            (field("state=")? == "online").then_some(replica)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_that_is_closed_before_its_authentication_is_opened_again() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let server = async {
            drop(listener.accept().await.unwrap());
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(b"+OK\r\n").await.unwrap();
            Ok(socket)
        };
        tokio::try_join!(Connection::open(&addr, "flynn", "secret"), server).unwrap();
    }

    #[test]
    fn only_online_replicas_are_listed() {
        let text = "role:master\r\nslave_priority:100\r\n\
            slave0:ip=a.2,port=6379,state=online,offset=7,lag=1,type=replica\r\n\
            slave1:ip=b.2,port=6379,state=wait_bgsave,offset=0,lag=0,type=replica\r\n\
            master_repl_offset_x:1\r\nmaster_repl_offset:9\r\n";
        let info = Info(text.to_owned());
        assert_eq!(info.replicas().collect::<Vec<_>>(), [Replica { name: "a.2", lag: 1 }]);
        assert_eq!((info.offset(), info.is_replica(), info.is_linked()), (9, false, false));
    }
}
