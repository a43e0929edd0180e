//! Responses in a form that can be compared: ids become letters in the order of their first appearance, times
//! become `<t>`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::Ipv4Addr;

pub(crate) use fixture::server::{Answer, DEADLINE, KEY, Server, client, config, send, serve};
use http::header::{ACCEPT, HeaderName};
use kit_http::Request;
use kit_pg::test_server::TestDatabase;
use tokio::net::TcpListener;

/// Listens on port 80 of a loopback address that no other test uses, because a name in discoverd resolves to an address
/// without a port.
pub(crate) async fn bind_port_80() -> TcpListener {
    for _ in 0..100 {
        let [high, low]: [u8; 2] = rand::random();
        match TcpListener::bind((Ipv4Addr::new(127, high, low, 144), 80)).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            result => return result.unwrap(),
        }
    }
    panic!("port 80 is in use on all loopback addresses");
}

/// Waits until a query returns true.
pub(crate) async fn until_true(server: &Server, query: &str) {
    let client = server.database.pool().client().await.unwrap();
    fixture::eventually(query, async || client.query_one(query, &[]).await.unwrap().get(0)).await;
}

/// A GET with this `Accept`.
pub(crate) fn accepting(path: &str, accept: &str) -> Request {
    Request::get(path).header(ACCEPT, accept).expect("a header")
}

pub(crate) fn with_header(request: Request, name: &'static str, value: &str) -> Request {
    request.header(HeaderName::from_static(name), value).expect("a header")
}

/// Ids become letters, times `<t>`. One of these for a whole test keeps the letters.
#[derive(Default)]
pub(crate) struct Redaction {
    ids: BTreeMap<String, char>,
}

impl Redaction {
    pub(crate) fn redact(&mut self, text: &str) -> String {
        let mut shown = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            if let Some(id) = rest.get(..36).filter(|id| kit_ids::is_uuid(id)) {
                let next = char::from(b'A' + u8::try_from(self.ids.len()).expect("few ids"));
                shown.push('<');
                shown.push(*self.ids.entry(id.to_owned()).or_insert(next));
                shown.push('>');
                rest = &rest[36..];
            } else if let Some(length) = time_length(rest) {
                shown.push_str("<t>");
                rest = &rest[length..];
            } else {
                shown.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
        shown
    }
}

/// How long the time is that the text begins with, if it does. The zero time and those that a test
/// itself states are shown.
fn time_length(text: &str) -> Option<usize> {
    let length = text.find('Z').filter(|at| (19..=26).contains(at))? + 1;
    let at: controller_api::Timestamp = text.get(..length)?.parse().ok()?;
    (at.0.timestamp()
        - controller_api::Timestamp(std::time::SystemTime::now().into()).0.timestamp())
    .abs()
    .lt(&3600)
    .then_some(length)
}

/// A database with only the first three migrations applied.
pub(crate) async fn database_at_v3() -> TestDatabase {
    let database = TestDatabase::create().await;
    let migrations: kit_pg::Migrations = &[
        ("V1__objects", include_str!("../../migrations/V1__objects.sql")),
        ("V2__worker", include_str!("../../migrations/V2__worker.sql")),
        ("V3__scheduler_turn", include_str!("../../migrations/V3__scheduler_turn.sql")),
    ];
    kit_pg::migrate(database.settings(), migrations).await.unwrap();
    database
}
