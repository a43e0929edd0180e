//! A client for MariaDB's text protocol, without TLS, prepared statements or access to local files.
//!
//! The platform only sends text to its own server, which needs a small part of what client libraries contain. A
//! connection refuses further statements after a call was dropped or failed with anything but [`SqlError::Server`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use sha1::{Digest as _, Sha1};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufStream};
use tokio::net::TcpStream;

/// The longest statement or row: the server's `max_allowed_packet`.
pub(crate) const MAX_MESSAGE: usize = 256 << 20;
/// The quotes within which a backslash is an escape character by default.
pub(crate) const ESCAPING_QUOTES: &[u8] = b"'\"";
/// A packet of this size is continued by the next one.
const MAX_PACKET: usize = 0xff_ffff;
/// The limit for the rows of one result together.
const MAX_RESULT: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// CLIENT_MYSQL, PROTOCOL_41, TRANSACTIONS, SECURE_CONNECTION, MULTI_RESULTS and PLUGIN_AUTH.
const CAPABILITIES: u32 = 0x1 | 0x200 | 0x2000 | 0x8000 | 0x2_0000 | 0x8_0000;
const UTF8MB4: u8 = 45;
const COM_QUERY: u8 = 3;
const COM_BINLOG_DUMP: u8 = 18;
const MORE_RESULTS: u64 = 8;
const NO_BACKSLASH_ESCAPES: u64 = 0x200;
const ANSI_QUOTES: u64 = 0x8000;

/// Why a statement failed.
#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{message} (error {code})")]
    Server { code: u16, message: String },
    #[error("unexpected response from the server")]
    Protocol,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("the result is larger than {} MiB", MAX_RESULT >> 20)]
    TooLarge,
    #[error("a row is larger than {} MiB", MAX_MESSAGE >> 20)]
    RowTooLarge,
    #[error("an earlier statement of this connection was interrupted")]
    Interrupted,
}

impl SqlError {
    /// The server's error number.
    pub fn code(&self) -> Option<u16> {
        if let Self::Server { code, .. } = self { Some(*code) } else { None }
    }
}

/// A row of a result. NULL and missing columns read as empty text.
#[derive(Clone, Debug, Default)]
pub struct Row {
    columns: Arc<[String]>,
    values: Vec<String>,
}

impl Row {
    pub fn at(&self, index: usize) -> &str {
        self.values.get(index).map_or("", String::as_str)
    }

    pub fn get(&self, column: &str) -> &str {
        self.find(|name| name == column)
    }

    /// The value of the first column whose name matches.
    pub(crate) fn find(&self, matches: impl Fn(&str) -> bool) -> &str {
        self.columns.iter().position(|name| matches(name)).map_or("", |index| self.at(index))
    }
}

/// A row whose values need not be text.
#[derive(Debug)]
pub(crate) struct RawRow(Vec<u8>);

impl RawRow {
    pub(crate) fn size(&self) -> usize {
        self.0.len()
    }

    /// All values with their lengths, as the server sent them.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// `None` is NULL. Reading more values than the row has is an error.
    pub(crate) fn values(&self) -> impl Iterator<Item = Result<Option<&[u8]>, SqlError>> {
        let mut fields = Fields(&self.0);
        std::iter::repeat_with(move || fields.value())
    }
}

/// A session on a server.
#[derive(Debug)]
pub struct Connection {
    stream: BufStream<TcpStream>,
    sequence: u8,
    /// Whether a response may be outstanding, which the next statement would take for its own.
    is_busy: bool,
    /// The server's status flags after the last statement that succeeded.
    status: u64,
    warning_count: u64,
    /// The time limit of each statement.
    pub timeout: Duration,
}

impl Connection {
    /// Logs in with `mysql_native_password`.
    pub async fn open(host: &str, port: u16, user: &str, password: &str) -> Result<Self, SqlError> {
        within(CONNECT_TIMEOUT, async {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            // A long statement must fail when the server's host is gone.
            let (socket, interval) = (SockRef::from(&stream), Duration::from_secs(5));
            socket.set_tcp_keepalive(
                &TcpKeepalive::new().with_time(interval).with_interval(interval),
            )?;
            socket.set_tcp_user_timeout(Some(Duration::from_secs(30)))?;
            let (stream, timeout) = (BufStream::new(stream), Duration::from_secs(60));
            let mut connection =
                Self { stream, sequence: 0, is_busy: false, status: 0, warning_count: 0, timeout };
            connection.log_in(user, password).await?;
            Ok(connection)
        })
        .await
    }

    async fn log_in(&mut self, user: &str, password: &str) -> Result<(), SqlError> {
        let greeting = self.receive().await?;
        let version_end = greeting.iter().position(|byte| *byte == 0).ok_or(SqlError::Protocol)?;
        let mut fields = Fields(&greeting[version_end + 1..]);
        let (_id, first, _flags) = (fields.take(4)?, fields.take(8)?, fields.take(19)?);
        let hash = Sha1::digest(password);
        let mask = Sha1::digest([first, fields.take(12)?, &Sha1::digest(hash)[..]].concat());
        let proof: Vec<u8> = hash.iter().zip(mask).map(|(a, b)| a ^ b).collect();
        let response = [
            &CAPABILITIES.to_le_bytes()[..],
            &(1_u32 << 30).to_le_bytes(),
            &[UTF8MB4],
            &[0; 23],
            user.as_bytes(),
            &[0, 20],
            &proof,
            b"mysql_native_password\0",
        ];
        self.send(&response.concat()).await?;
        if self.receive().await?.first() == Some(&0) { Ok(()) } else { Err(SqlError::Protocol) }
    }

    /// Runs one statement and returns its rows.
    pub async fn query(&mut self, sql: &str) -> Result<Vec<Row>, SqlError> {
        let mut rows = Vec::new();
        within(self.timeout, self.run(sql.as_bytes(), Some(&mut rows))).await?;
        Ok(rows)
    }

    /// The first row, or an empty one.
    pub async fn row(&mut self, sql: &str) -> Result<Row, SqlError> {
        Ok(self.query(sql).await?.into_iter().next().unwrap_or_default())
    }

    /// Runs one statement and discards its rows.
    pub async fn execute(&mut self, sql: impl AsRef<[u8]>) -> Result<(), SqlError> {
        within(self.timeout, self.run(sql.as_ref(), None)).await
    }

    /// Starts a SELECT of any size. [`next_row`](Self::next_row) must then be called until it returns `None`.
    pub(crate) async fn start_rows(&mut self, sql: &str) -> Result<(), SqlError> {
        if std::mem::replace(&mut self.is_busy, true) {
            return Err(SqlError::Interrupted);
        }
        within(self.timeout, async {
            self.sequence = 0;
            self.send(&[&[COM_QUERY], sql.as_bytes()].concat()).await?;
            let _column_count = self.receive().await?;
            self.receive_columns().await.map(drop)
        })
        .await
    }

    pub(crate) async fn next_row(&mut self) -> Result<Option<RawRow>, SqlError> {
        let message = within(self.timeout, self.receive_row()).await?;
        self.is_busy = message.is_some();
        Ok(message.map(RawRow))
    }

    /// How many warnings the last statement caused, if it succeeded.
    pub(crate) fn warning_count(&self) -> u64 {
        self.warning_count
    }

    /// The quotes within which a backslash is an escape character, in the session's SQL mode.
    pub(crate) fn escaping_quotes(&self) -> &'static [u8] {
        match (self.status & NO_BACKSLASH_ESCAPES, self.status & ANSI_QUOTES) {
            (0, 0) => ESCAPING_QUOTES,
            (0, _) => b"'",
            _ => b"",
        }
    }

    /// Requests the binary log from a position, without a server id, and disconnects after the first event.
    pub(crate) async fn request_binlog(mut self, file: &str, offset: u32) -> Result<(), SqlError> {
        let (non_blocking, server_id) = (1_u16.to_le_bytes(), [0; 4]);
        let request = [
            &[COM_BINLOG_DUMP][..],
            &offset.to_le_bytes(),
            &non_blocking,
            &server_id,
            file.as_bytes(),
        ];
        self.sequence = 0;
        self.send(&request.concat()).await?;
        within(self.timeout, self.receive()).await.map(drop)
    }

    async fn run(&mut self, sql: &[u8], rows: Option<&mut Vec<Row>>) -> Result<(), SqlError> {
        if std::mem::replace(&mut self.is_busy, true) {
            return Err(SqlError::Interrupted);
        }
        let result = self.exchange(sql, rows).await;
        self.is_busy = !matches!(result, Ok(()) | Err(SqlError::Server { .. }));
        result
    }

    async fn exchange(
        &mut self,
        sql: &[u8],
        mut rows: Option<&mut Vec<Row>>,
    ) -> Result<(), SqlError> {
        self.sequence = 0;
        self.send(&[&[COM_QUERY], sql].concat()).await?;
        loop {
            let first = self.receive().await?;
            let mut fields = Fields(&first);
            match fields.length()?.ok_or(SqlError::Protocol)? {
                0 => {
                    let (_affected, _insert_id) = (fields.length()?, fields.length()?);
                    (self.status, self.warning_count) = (fields.integer(2)?, fields.integer(2)?);
                }
                _columns => self.receive_rows(rows.as_deref_mut()).await?,
            }
            if self.status & MORE_RESULTS == 0 {
                return Ok(());
            }
        }
    }

    async fn receive_rows(&mut self, mut rows: Option<&mut Vec<Row>>) -> Result<(), SqlError> {
        let (columns, mut size) = (self.receive_columns().await?, 0);
        while let Some(message) = self.receive_row().await? {
            if let Some(rows) = &mut rows {
                size += message.len() + size_of::<Row>() + columns.len() * size_of::<String>();
                if size > MAX_RESULT {
                    return Err(SqlError::TooLarge);
                }
                let mut fields = Fields(&message);
                let values = columns.iter().map(|_| fields.text()).collect::<Result<_, _>>()?;
                rows.push(Row { columns: columns.clone(), values });
            }
        }
        Ok(())
    }

    async fn receive_columns(&mut self) -> Result<Arc<[String]>, SqlError> {
        let mut columns = Vec::new();
        while let Some(message) = self.receive_row().await? {
            let mut fields = Fields(&message);
            // The name follows the catalog, the schema and two names of the table.
            columns.extend((0..5).map(|_| fields.text()).last().transpose()?);
        }
        Ok(columns.into())
    }

    /// The next row or description of a column, or `None` after the last one.
    async fn receive_row(&mut self) -> Result<Option<Vec<u8>>, SqlError> {
        let message = self.receive().await?;
        let [0xfe, end @ ..] = &message[..] else { return Ok(Some(message)) };
        if end.len() != 4 {
            return Ok(Some(message));
        }
        let mut fields = Fields(end);
        (self.warning_count, self.status) = (fields.integer(2)?, fields.integer(2)?);
        Ok(None)
    }

    async fn send(&mut self, mut message: &[u8]) -> Result<(), SqlError> {
        loop {
            let (packet, rest) = message.split_at(message.len().min(MAX_PACKET));
            let [low, middle, high, ..] = packet.len().to_le_bytes();
            self.stream.write_all(&[low, middle, high, self.sequence]).await?;
            self.stream.write_all(packet).await?;
            (self.sequence, message) = (self.sequence.wrapping_add(1), rest);
            if packet.len() < MAX_PACKET {
                return Ok(self.stream.flush().await?);
            }
        }
    }

    async fn receive(&mut self) -> Result<Vec<u8>, SqlError> {
        let mut message = Vec::new();
        loop {
            let [low, middle, high, sequence] = self.stream.read_u32().await?.to_be_bytes();
            let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
            let start = message.len();
            if start + length > MAX_MESSAGE {
                return Err(SqlError::RowTooLarge);
            }
            message.resize(start + length, 0);
            self.stream.read_exact(&mut message[start..]).await?;
            self.sequence = sequence.wrapping_add(1);
            if length < MAX_PACKET {
                break;
            }
        }
        let [0xff, low, high, text @ ..] = &message[..] else { return Ok(message) };
        let text = text.strip_prefix(b"#").and_then(|state| state.get(5..)).unwrap_or(text);
        let (code, message) = (u16::from_le_bytes([*low, *high]), String::from_utf8_lossy(text));
        Err(SqlError::Server { code, message: message.into_owned() })
    }
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, SqlError>>,
) -> Result<T, SqlError> {
    tokio::time::timeout(limit, work).await.map_err(|_| SqlError::Timeout(limit))?
}

/// The unread part of a message.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], SqlError> {
        self.0.split_off(..count).ok_or(SqlError::Protocol)
    }

    fn integer(&mut self, bytes: usize) -> Result<u64, SqlError> {
        Ok(self.take(bytes)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// A length-encoded integer, or NULL.
    fn length(&mut self) -> Result<Option<u64>, SqlError> {
        match self.integer(1)? {
            0xfb => Ok(None),
            0xfc => self.integer(2).map(Some),
            0xfd => self.integer(3).map(Some),
            0xfe => self.integer(8).map(Some),
            short => Ok(Some(short)),
        }
    }

    fn value(&mut self) -> Result<Option<&'a [u8]>, SqlError> {
        let Some(length) = self.length()? else { return Ok(None) };
        self.take(usize::try_from(length).map_err(|_| SqlError::Protocol)?).map(Some)
    }

    fn text(&mut self) -> Result<String, SqlError> {
        Ok(String::from_utf8_lossy(self.value()?.unwrap_or_default()).into_owned())
    }
}

/// The form in which the server stores a password, so that statements and logs do not contain it.
pub(crate) fn password_hash(password: &str) -> String {
    format!("*{}", hex::encode_upper(Sha1::digest(Sha1::digest(password))))
}

/// Quotes the name of a table or another object.
pub(crate) fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// A readable string literal, for sessions without NO_BACKSLASH_ESCAPES.
pub(crate) fn quoted(text: &str) -> String {
    let mut sql = Vec::new();
    push_quoted(&mut sql, text.as_bytes());
    String::from_utf8_lossy(&sql).into_owned()
}

/// Appends what [`quoted`] returns.
pub(crate) fn push_quoted(sql: &mut Vec<u8>, text: &[u8]) {
    sql.push(b'\'');
    for byte in text {
        match byte {
            b'\'' | b'\\' => sql.extend([b'\\', *byte]),
            b'\0' => sql.extend(b"\\0"),
            b'\n' => sql.extend(b"\\n"),
            b'\r' => sql.extend(b"\\r"),
            0x1a => sql.extend(b"\\Z"),
            _ => sql.push(*byte),
        }
    }
    sql.push(b'\'');
}

/// A string literal that means the same in every SQL mode.
pub(crate) fn literal(text: &str) -> String {
    format!("_utf8mb4 X'{}'", hex::encode(text))
}
