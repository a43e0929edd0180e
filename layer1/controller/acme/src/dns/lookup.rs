//! DNS queries: where a challenge record belongs, and whether the name servers have it. They use TCP, so that no
//! response is truncated.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{DnsNetwork, RecordName, Result, failed};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CNAMES: usize = 8;
const MAX_NAME_SERVERS: usize = 8;

pub(super) struct Lookup<'a> {
    pub(super) network: &'a DnsNetwork,
    /// The server that receives updates. It is queried before the resolver, whose view may be private or outdated.
    pub(super) primary: Option<&'a str>,
}

impl Lookup<'_> {
    pub(super) async fn locate(&self, start: &str) -> Result<RecordName> {
        let mut name = parse(start)?;
        for _ in 0..=MAX_CNAMES {
            let Some(target) = self.cname(&name).await? else { return self.in_zone(&name).await };
            // A wildcard's CNAME matches the name only until it has a record of its own.
            if self.cname(&name.clone().into_wildcard()).await?.as_ref() == Some(&target) {
                return self.in_zone(&name).await;
            }
            name = target;
        }
        Err(failed(format!("{start} has more than {MAX_CNAMES} CNAME records in a row, or a loop")))
    }

    async fn cname(&self, name: &Name) -> Result<Option<Name>> {
        let records = self.records(name, RecordType::CNAME).await?;
        Ok(records.into_iter().find_map(|record| {
            let RData::CNAME(target) = record.data else { return None };
            (record.name == *name).then_some(target.0)
        }))
    }

    async fn in_zone(&self, name: &Name) -> Result<RecordName> {
        let mut zone = name.clone();
        while !zone.is_root() {
            let records = self.records(&zone, RecordType::SOA).await?;
            if records.iter().any(|it| it.record_type() == RecordType::SOA && it.name == zone) {
                return Ok(RecordName { name: text(name), zone: text(&zone) });
            }
            zone = zone.base_name();
        }
        Err(failed(format!("DNS has no zone for {}: check the domain's delegation", text(name))))
    }

    pub(super) async fn wait(
        &self,
        at: &RecordName,
        values: &[&str],
        limit: Duration,
    ) -> Result<()> {
        let (name, servers) = (parse(&at.name)?, self.name_servers(&parse(&at.zone)?).await?);
        let mut lagging = None;
        let poll = async {
            loop {
                let (mut is_served, mut behind) = (false, None);
                for (server, addresses) in &servers {
                    match self.serves(addresses, &name, values).await {
                        Some(true) => is_served = true,
                        Some(false) => behind = Some(server.clone()),
                        None => {}
                    }
                }
                lagging = behind;
                if is_served && lagging.is_none() {
                    return;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let is_late = timeout(limit, poll).await.is_err();
        match lagging.filter(|_| is_late) {
            Some(server) => Err(failed(format!(
                "the name server {server} lacks the TXT record {} after {} s: check that it receives changes of the \
                 zone {}",
                at.name,
                limit.as_secs(),
                at.zone
            ))),
            None => Ok(()),
        }
    }

    /// The zone's name servers, each with an IPv4 and an IPv6 address at most.
    async fn name_servers(&self, zone: &Name) -> Result<Vec<(String, Vec<String>)>> {
        let mut servers = Vec::new();
        for record in self.records(zone, RecordType::NS).await?.into_iter().take(MAX_NAME_SERVERS) {
            let RData::NS(server) = record.data else { continue };
            let mut addresses = Vec::new();
            for kind in [RecordType::A, RecordType::AAAA] {
                let records = self.records(&server.0, kind).await.unwrap_or_default();
                let ip = records.iter().find_map(|record| record.data.ip_addr());
                let port = self.network.endpoints.name_server_port;
                addresses.extend(ip.map(|ip| SocketAddr::new(ip, port).to_string()));
            }
            servers.push((text(&server.0), addresses));
        }
        Ok(servers)
    }

    /// Whether a name server has all values. `None` if none of its addresses responds for the zone.
    async fn serves(&self, addresses: &[String], name: &Name, values: &[&str]) -> Option<bool> {
        for address in addresses {
            let response = send(self.network, address, &query(name, RecordType::TXT)).await;
            let Ok((response, _)) = response else { continue };
            let has = |value: &str| {
                response.answers.iter().any(|record| {
                    matches!(&record.data, RData::TXT(txt) if txt.txt_data.concat() == value.as_bytes())
                })
            };
            if response.metadata.authoritative {
                return Some(values.iter().copied().all(has));
            }
        }
        None
    }

    async fn records(&self, name: &Name, kind: RecordType) -> Result<Vec<Record>> {
        let query = query(name, kind);
        if let Some(primary) = self.primary {
            let (response, _) = send(self.network, primary, &query).await?;
            if response.metadata.authoritative {
                return Ok(response.answers);
            }
        }
        let unresolved = |why: &str| failed(format!("cannot look up {}: {why}", text(name)));
        let resolver =
            self.network.resolver.ok_or_else(|| unresolved("the controller has no resolver"))?;
        let connect = async { TcpStream::connect(resolver).await.map_err(|it| it.to_string()) };
        let (response, _) = exchange(connect, &query).await.map_err(|why| unresolved(&why))?;
        let code = response.metadata.response_code;
        if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
            return Err(unresolved(&format!("{code}: check the domain's delegation")));
        }
        Ok(response.answers)
    }
}

fn query(name: &Name, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name.clone(), kind));
    message
}

/// Returns a name server's response, and its bytes.
pub(super) async fn send(
    network: &DnsNetwork,
    address: &str,
    request: &Message,
) -> Result<(Message, Vec<u8>)> {
    let response = exchange(network.connect.connect(address), request).await;
    response.map_err(|why| failed(format!("cannot query the DNS server {address} over TCP: {why}")))
}

async fn exchange(
    connect: impl Future<Output = std::result::Result<TcpStream, String>>,
    request: &Message,
) -> std::result::Result<(Message, Vec<u8>), String> {
    let body = request.to_vec().map_err(|error| error.to_string())?;
    let length = u16::try_from(body.len()).map_err(|error| error.to_string())?;
    let framed = [length.to_be_bytes().as_slice(), body.as_slice()].concat();
    let call = async {
        let mut stream = connect.await.map_err(std::io::Error::other)?;
        stream.write_all(&framed).await?;
        let mut bytes = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut bytes).await?;
        Ok::<_, std::io::Error>(bytes)
    };
    let bytes = timeout(REQUEST_TIMEOUT, call).await.map_err(|_| "timed out".to_owned())?;
    let bytes = bytes.map_err(|error| error.to_string())?;
    match Message::from_vec(&bytes) {
        Ok(response) if response.metadata.id == request.metadata.id => Ok((response, bytes)),
        Ok(_) | Err(_) => Err("invalid DNS response".to_owned()),
    }
}

pub(super) fn parse(name: &str) -> Result<Name> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let parsed = Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok();
    parsed.filter(|_| is_plain).ok_or_else(|| failed(format!("invalid DNS name {name:?}")))
}

fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}
