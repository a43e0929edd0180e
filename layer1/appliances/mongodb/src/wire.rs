//! A minimal client: one connection, commands over OP_MSG, and SCRAM-SHA-256.

use std::io;
use std::num::NonZeroU32;
use std::time::Duration;

use appliance_provider::Secret;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::extjson::{self, integer, items, text};

/// The `appName` of the administrator's connections to the primary, which the server logs with their slow operations.
pub(crate) const APPLICATION: &str = "flynn";
const OP_MSG: i32 = 2013;
const HEADER: usize = 16;
/// The flags and the kind of the first section.
const BODY_OFFSET: usize = 5;
/// The server's `maxMessageSizeBytes`.
const MAX_MESSAGE: usize = 48_000_000;
const MAX_ITERATIONS: u32 = 1_000_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// The server's error codes that callers distinguish.
pub mod code {
    pub const USER_NOT_FOUND: i64 = 11;
    pub const UNAUTHORIZED: i64 = 13;
    pub const AUTHENTICATION_FAILED: i64 = 18;
    pub const NAMESPACE_NOT_FOUND: i64 = 26;
    pub const INVALID_REPLICA_SET_CONFIG: i64 = 93;
    pub const NOT_YET_INITIALIZED: i64 = 94;
    pub const DUPLICATE_KEY: i64 = 11000;
    pub const ROLE_EXISTS: i64 = 51002;
}

/// After any error but [`Error::Command`], the connection is unusable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the server did not respond within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Bson(#[from] extjson::Invalid),
    #[error("unexpected response from the server")]
    Protocol,
    #[error("{message}")]
    Command { code: i64, message: String },
}

impl Error {
    pub fn code(&self) -> Option<i64> {
        if let Self::Command { code, .. } = self { Some(*code) } else { None }
    }
}

/// Treats the server's error `code` as success.
pub(crate) fn ignore(code: i64, result: Result<Value, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.code() != Some(code) => Err(error),
        _ => Ok(()),
    }
}

/// A user, and the database that defines it.
#[derive(Clone, Debug)]
pub struct Login {
    pub database: String,
    pub user: String,
    pub password: Secret,
}

#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    /// The time limit of each command.
    pub timeout: Duration,
}

/// The position in the result of a command such as `find`.
#[derive(Debug)]
pub(crate) struct Cursor {
    database: String,
    /// The command that returns the next batch.
    next: Option<Value>,
}

impl Cursor {
    pub(crate) fn new(database: &str, command: Value) -> Self {
        Self { database: database.to_owned(), next: Some(command) }
    }
}

impl Connection {
    /// Connects to `host:port` and authenticates.
    pub async fn open(address: &str, login: &Login) -> Result<Self, Error> {
        let mut connection = Self::connect(address).await?;
        connection.authenticate(login).await?;
        Ok(connection)
    }

    /// Connects to the primary of the replica set that `seed` belongs to.
    pub async fn open_primary(seed: &str, login: &Login) -> Result<Self, Error> {
        let mut connection = Self::connect(seed).await?;
        // A frozen server accepts connections and never responds.
        connection.timeout = CONNECT_TIMEOUT;
        let mut greeting = json!({"hello": 1});
        if login.user == crate::users::ADMIN {
            let driver = json!({"name": APPLICATION, "version": "1"});
            greeting["client"] = json!({"application": {"name": APPLICATION}, "driver": driver, "os": {"type": "Linux"}});
        }
        let mut hello = connection.admin(greeting.clone()).await?;
        if let Some(primary) = hello["primary"].as_str().filter(|_| hello["primary"] != hello["me"])
        {
            connection.stream = Self::connect(primary).await?.stream;
            hello = connection.admin(greeting).await?;
        }
        if hello["isWritablePrimary"] != true {
            return Err(io::Error::other("the replica set has no primary").into());
        }
        connection.timeout = COMMAND_TIMEOUT;
        connection.authenticate(login).await?;
        Ok(connection)
    }

    async fn connect(address: &str) -> Result<Self, Error> {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = connected.map_err(|_| Error::Timeout(CONNECT_TIMEOUT))??;
        stream.set_nodelay(true)?;
        // Some commands may take hours, and a host that loses power does not close its connections.
        let (socket, interval) = (SockRef::from(&stream), Duration::from_secs(5));
        socket
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(interval).with_interval(interval))?;
        socket.set_tcp_user_timeout(Some(COMMAND_TIMEOUT))?;
        Ok(Self { stream, timeout: COMMAND_TIMEOUT })
    }

    /// Runs a command. A write that failed or was not replicated is an error.
    pub async fn run(&mut self, database: &str, command: Value) -> Result<Value, Error> {
        Ok(extjson::decode(&self.exchange(database, command, &[]).await?)?)
    }

    pub async fn admin(&mut self, command: Value) -> Result<Value, Error> {
        self.run("admin", command).await
    }

    /// Runs a command that returns a cursor, and reads all of it.
    pub async fn query(&mut self, database: &str, command: Value) -> Result<Vec<Value>, Error> {
        let (mut cursor, mut all) = (Cursor::new(database, command), Vec::new());
        while let Some(batch) = self.next_batch(&mut cursor).await? {
            let mut rest = batch.as_slice();
            while let Some(size) = rest.first_chunk().map(|size| u32::from_le_bytes(*size)) {
                let (document, tail) =
                    rest.split_at_checked(size as usize).ok_or(Error::Protocol)?;
                all.push(extjson::decode(document)?);
                rest = tail;
            }
        }
        Ok(all)
    }

    /// The next documents of a cursor, encoded and concatenated.
    pub(crate) async fn next_batch(
        &mut self,
        cursor: &mut Cursor,
    ) -> Result<Option<Vec<u8>>, Error> {
        let Some(command) = cursor.next.take() else { return Ok(None) };
        let response = self.exchange(&cursor.database, command, &[]).await?;
        let fields = |bytes| extjson::fields(bytes).ok_or(Error::Protocol);
        let result = fields(&response)?.into_iter().find(|field| field.name == "cursor");
        let (mut documents, mut id, mut namespace) = (Vec::new(), Value::Null, Value::Null);
        for field in fields(result.ok_or(Error::Protocol)?.bytes)? {
            match field.name {
                "firstBatch" | "nextBatch" => {
                    for document in fields(field.bytes)? {
                        documents.extend_from_slice(document.bytes);
                    }
                }
                "id" => id = field.decode()?,
                "ns" => namespace = field.decode()?,
                _ => {}
            }
        }
        if integer(&id).ok_or(Error::Protocol)? != 0 {
            let (_, collection) = text(&namespace).split_once('.').ok_or(Error::Protocol)?;
            cursor.next = Some(json!({"getMore": id, "collection": collection}));
        }
        Ok(Some(documents))
    }

    /// Sends a command with optional encoded `documents`, and returns the encoded response if it reports no error.
    pub(crate) async fn exchange(
        &mut self,
        database: &str,
        mut command: Value,
        documents: &[u8],
    ) -> Result<Vec<u8>, Error> {
        command.as_object_mut().ok_or(extjson::Invalid)?.insert("$db".to_owned(), json!(database));
        let message = message(&extjson::encode(&command)?, documents).ok_or(extjson::Invalid)?;
        let timeout = self.timeout;
        let response = tokio::time::timeout(timeout, self.send(&message)).await;
        let response = response.map_err(|_| Error::Timeout(timeout))??;
        check(&response)?;
        Ok(response)
    }

    async fn send(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.stream.write_all(message).await?;
        let mut head = [0; HEADER + BODY_OFFSET];
        self.stream.read_exact(&mut head).await?;
        let size = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        if !(head.len()..=MAX_MESSAGE).contains(&size) || head[12..HEADER] != OP_MSG.to_le_bytes() {
            return Err(Error::Protocol);
        }
        let mut body = vec![0; size - head.len()];
        self.stream.read_exact(&mut body).await?;
        Ok(body)
    }

    /// Follows RFC 7677. Names and passwords are ASCII, so they need no normalization.
    async fn authenticate(&mut self, login: &Login) -> Result<(), Error> {
        let binary =
            |text: &str| json!({"$binary": {"base64": STANDARD.encode(text), "subType": "00"}});
        let payload = |response: &Value| {
            let bytes = STANDARD.decode(text(&response["payload"]["$binary"]["base64"])).ok();
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(Error::Protocol)
        };
        let nonce = Secret::random().0;
        let first = format!("n={},r={nonce}", login.user);
        let start = json!({
            "saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": binary(&format!("n,,{first}")),
            "options": {"skipEmptyExchange": true},
        });
        let started = self.run(&login.database, start).await?;
        let (last, signature) =
            prove(&login.password, &first, &nonce, &payload(&started)?).ok_or(Error::Protocol)?;
        let id = &started["conversationId"];
        let next = json!({"saslContinue": 1, "conversationId": id, "payload": binary(&last)});
        let finished = self.run(&login.database, next).await?;
        if payload(&finished)? == signature { Ok(()) } else { Err(Error::Protocol) }
    }
}

fn message(command: &[u8], documents: &[u8]) -> Option<Vec<u8>> {
    const SEQUENCE: &[u8] = b"documents\0";
    let mut message = vec![0; HEADER + BODY_OFFSET];
    message[12..HEADER].copy_from_slice(&OP_MSG.to_le_bytes());
    message.extend_from_slice(command);
    if !documents.is_empty() {
        message.push(1);
        message.extend(i32::try_from(4 + SEQUENCE.len() + documents.len()).ok()?.to_le_bytes());
        message.extend_from_slice(SEQUENCE);
        message.extend_from_slice(documents);
    }
    let size = i32::try_from(message.len()).ok()?;
    message[..4].copy_from_slice(&size.to_le_bytes());
    Some(message)
}

fn check(response: &[u8]) -> Result<(), Error> {
    let mut outcome = json!({});
    for field in extjson::fields(response).ok_or(Error::Protocol)? {
        if ["ok", "code", "errmsg", "writeErrors", "writeConcernError"].contains(&field.name) {
            outcome[field.name] = field.decode()?;
        }
    }
    let refused = Some(&outcome).filter(|outcome| integer(&outcome["ok"]) != Some(1));
    let failed =
        refused.or(items(&outcome["writeErrors"]).first()).or(outcome.get("writeConcernError"));
    let Some(error) = failed else { return Ok(()) };
    let code = integer(&error["code"]).unwrap_or_default();
    Err(Error::Command { code, message: text(&error["errmsg"]).to_owned() })
}

/// The client's last message, and the one that the server must send in return.
fn prove(password: &Secret, first: &str, nonce: &str, challenge: &str) -> Option<(String, String)> {
    let attribute = |name| challenge.split(',').find_map(|part| part.strip_prefix(name));
    let full_nonce = attribute("r=").filter(|full| full.starts_with(nonce))?;
    let salt = STANDARD.decode(attribute("s=")?).ok()?;
    let iterations: NonZeroU32 = attribute("i=")?.parse().ok()?;
    if iterations.get() > MAX_ITERATIONS {
        return None;
    }
    let mut salted = [0; digest::SHA256_OUTPUT_LEN];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        iterations,
        &salt,
        password.0.as_bytes(),
        &mut salted,
    );
    let sign = |key: &[u8], data: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data.as_bytes())
    };
    let unsigned = format!("c=biws,r={full_nonce}");
    let transcript = format!("{first},{challenge},{unsigned}");
    let key = sign(&salted, "Client Key");
    let signature = sign(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &transcript);
    let proof: Vec<_> = key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
    let expected = sign(sign(&salted, "Server Key").as_ref(), &transcript);
    Some((
        format!("{unsigned},p={}", STANDARD.encode(proof)),
        format!("v={}", STANDARD.encode(expected)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_command_fails_when_the_servers_host_disappears() {
        let run = async |is_received: bool| {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let mut connection = Connection::connect(&address).await.unwrap();
            connection.timeout = Duration::from_secs(120);
            let (server, _) = listener.accept().await.unwrap();
            let disappear = async {
                if is_received {
                    server.readable().await.unwrap();
                }
                // The BPF instruction `ret #0` drops every packet.
                let filter = socket2::SockFilter::new(0x06, 0, 0, 0);
                SockRef::from(&server).attach_filter(&[filter]).unwrap();
            };
            let ((), result) = tokio::join!(disappear, connection.admin(json!({"ping": 1})));
            assert!(matches!(result, Err(Error::Io(_))), "{result:?}");
        };
        tokio::join!(run(true), run(false));
    }

    #[test]
    fn a_write_that_was_not_replicated_is_an_error() {
        let code = |response| {
            check(&extjson::encode(&response).unwrap()).err().and_then(|error| error.code())
        };
        assert_eq!(code(json!({"ok": 1.0})), None);
        assert_eq!(code(json!({"ok": 0.0, "code": 13})), Some(13));
        assert_eq!(code(json!({"ok": 1.0, "writeErrors": [{"code": 11000}]})), Some(11000));
        assert_eq!(code(json!({"ok": 1.0, "writeConcernError": {"code": 64}})), Some(64));
    }
}
