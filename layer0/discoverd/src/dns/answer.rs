//! Answers queries about names that this server knows. Pure except for the random order of records,
//! which distributes the load.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom as _;

use super::name;
use super::short_names::{self, Target};
use super::zone::{Endpoint, FoundService, Zone};
use crate::callers::Asker;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    /// UDP, over which answers must be short.
    Udp,
    Tcp,
}

/// Maximum number of addresses, and of services, in an answer over UDP.
const UDP_RECORDS: usize = 3;
/// The same for a short name, by which replicas may look for each other. So many IPv4 addresses fit into 512 bytes
/// with the longest name.
const UDP_SHORT_NAME_RECORDS: usize = 12;

/// The result for a query.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The answer is known.
    Answer(Box<Message>),
    /// The query has to be forwarded.
    Forward,
    /// The query is for a host alias, and the recursors have to resolve this name instead.
    ForwardAlias(Box<Name>),
    /// The answer depends on who asks, which is not known yet.
    Identify,
}

/// Answers a query, unless it is about another zone. `recursion` tells whether other queries are
/// forwarded.
pub(super) fn answer(
    zone: &Zone,
    asked: &Message,
    asker: Option<&Asker>,
    transport: Transport,
    recursion: bool,
) -> Outcome {
    let mut reply = empty_reply(asked, recursion);
    let [query] = asked.queries.as_slice() else {
        reply.metadata.response_code = ResponseCode::FormErr;
        return Outcome::Answer(Box::new(reply));
    };
    reply.add_query(query.clone());
    if asked.metadata.op_code != OpCode::Query || asked.metadata.message_type != MessageType::Query
    {
        reply.metadata.response_code = ResponseCode::NotImp;
        return Outcome::Answer(Box::new(reply));
    }
    let Some(wanted) = name::read(&query.name) else {
        if let Some(router) = zone.router(&query.name) {
            return router_answer(zone, query, router, reply, transport);
        }
        let Some(asker) = asker else { return Outcome::Identify };
        return match short_names::resolve(zone, asker, &query.name) {
            None => Outcome::Forward,
            Some(Target::External(name)) => Outcome::ForwardAlias(Box::new(name)),
            Some(Target::Addresses(ips)) => {
                let exists = !ips.is_empty();
                short_name_answer(zone, query, ips, exists, transport, &mut reply);
                Outcome::Answer(Box::new(reply))
            }
        };
    };
    let wanted = zone.without_alias(wanted);
    if asker.is_none() && zone.is_of_team(&wanted) {
        return Outcome::Identify;
    }
    reply.metadata.authoritative = true;
    service_answer(zone, query, zone.find(&wanted, asker), transport, &mut reply);
    Outcome::Answer(Box::new(reply))
}

/// The answer to a query that no recursor answered.
pub(super) fn server_failure(asked: &Message, recursion: bool) -> Message {
    let mut reply = empty_reply(asked, recursion);
    reply.metadata.response_code = ResponseCode::ServFail;
    reply.queries.clone_from(&asked.queries);
    reply
}

/// The answer for a host alias, with the addresses in the recursor's response about its target.
pub(super) fn alias_answer(
    zone: &Zone,
    asked: &Message,
    response: &Message,
    transport: Transport,
) -> Message {
    let code = response.metadata.response_code;
    let (Some(query), ResponseCode::NoError | ResponseCode::NXDomain) =
        (asked.queries.first(), code)
    else {
        return server_failure(asked, true);
    };
    let mut reply = empty_reply(asked, true);
    reply.add_query(query.clone());
    reply.metadata.truncation = response.metadata.truncation;
    let ips = response.answers.iter().filter_map(|record| record.data.ip_addr()).collect();
    short_name_answer(zone, query, ips, code == ResponseCode::NoError, transport, &mut reply);
    reply
}

fn empty_reply(asked: &Message, recursion: bool) -> Message {
    let mut reply = Message::new(asked.metadata.id, MessageType::Response, asked.metadata.op_code);
    reply.metadata.recursion_desired = asked.metadata.recursion_desired;
    reply.metadata.recursion_available = recursion;
    reply
}

fn short_name_answer(
    zone: &Zone,
    query: &Query,
    ips: Vec<IpAddr>,
    exists: bool,
    transport: Transport,
    reply: &mut Message,
) {
    reply.metadata.authoritative = true;
    let mut ips = Vec::from_iter(BTreeSet::from_iter(ips));
    ips.retain(|ip| asks_for(query.query_type, *ip));
    ips.shuffle(&mut rand::rng());
    if transport == Transport::Udp {
        let is_ipv4 = ips.iter().all(IpAddr::is_ipv4);
        ips.truncate(if is_ipv4 { UDP_SHORT_NAME_RECORDS } else { UDP_RECORDS });
    }
    reply.answers.extend(ips.into_iter().map(|ip| address(query.name.clone(), ip)));
    // musl queries A and AAAA together, and fails if either response is NXDOMAIN.
    if !exists && query.query_type != RecordType::AAAA {
        reply.metadata.response_code = ResponseCode::NXDomain;
    }
    if reply.answers.is_empty() {
        // Its TTL of zero keeps resolvers from caching the absence.
        reply.authorities.push(soa(Name::root(), zone.serial()));
    }
}

fn router_answer(
    zone: &Zone,
    query: &Query,
    (domain, addrs): (&Name, &[IpAddr]),
    mut reply: Message,
    transport: Transport,
) -> Outcome {
    reply.metadata.authoritative = true;
    let mut addrs = addrs.to_vec();
    addrs.shuffle(&mut rand::rng());
    addrs.truncate(limit(transport));
    let records = addrs.into_iter().filter(|ip| asks_for(query.query_type, *ip));
    reply.answers.extend(records.map(|ip| address(query.name.clone(), ip)));
    if reply.answers.is_empty() {
        reply.authorities.push(soa(domain.clone(), zone.serial()));
    }
    Outcome::Answer(Box::new(reply))
}

fn service_answer(
    zone: &Zone,
    query: &Query,
    found: Option<FoundService>,
    transport: Transport,
    reply: &mut Message,
) {
    let own_soa = || soa(label(&Name::root(), "discoverd"), zone.serial());
    let Some(mut found) = found else {
        reply.metadata.response_code = ResponseCode::NXDomain;
        reply.authorities.push(own_soa());
        return;
    };
    if query.query_type == RecordType::SOA {
        reply.answers.push(own_soa());
        return;
    }
    found.endpoints.shuffle(&mut rand::rng());
    if query.query_type == RecordType::SRV {
        services(query, &found, transport, reply);
    } else if query.query_type == RecordType::ANY {
        all_records(query, &found, transport, reply);
    } else {
        let ips = distinct(&found.endpoints).into_iter().filter_map(|one| one.ip);
        let ips = ips.filter(|ip| asks_for(query.query_type, *ip)).take(limit(transport));
        reply.answers.extend(ips.map(|ip| address(query.name.clone(), ip)));
    }
    if reply.answers.is_empty() {
        reply.authorities.push(own_soa());
    }
}

/// Adds the service records, and over TCP also the addresses of their targets.
fn services(query: &Query, found: &FoundService, transport: Transport, reply: &mut Message) {
    for endpoint in found.endpoints.iter().take(limit(transport)) {
        let target = target(query, found, endpoint);
        reply.answers.push(service(query, endpoint, target.clone()));
        if let (Transport::Tcp, Some(ip)) = (transport, endpoint.ip) {
            reply.additionals.push(address(target, ip));
        }
    }
}

/// Adds one address and one service record for each machine, all addresses first.
fn all_records(query: &Query, found: &FoundService, transport: Transport, reply: &mut Message) {
    let machines = distinct(&found.endpoints);
    let machines: Vec<_> = machines.into_iter().take(limit(transport)).collect();
    let ips = machines.iter().filter_map(|endpoint| endpoint.ip);
    reply.answers.extend(ips.map(|ip| address(query.name.clone(), ip)));
    for endpoint in machines {
        reply.answers.push(service(query, endpoint, target(query, found, endpoint)));
    }
}

/// The first endpoint of each address; those without an address are left out.
fn distinct(endpoints: &[Endpoint]) -> Vec<&Endpoint> {
    let mut seen = BTreeSet::new();
    endpoints.iter().filter(|endpoint| endpoint.ip.is_some_and(|ip| seen.insert(ip))).collect()
}

fn limit(transport: Transport) -> usize {
    match transport {
        Transport::Udp => UDP_RECORDS,
        Transport::Tcp => usize::MAX,
    }
}

fn asks_for(asked: RecordType, ip: IpAddr) -> bool {
    let family = if ip.is_ipv4() { RecordType::A } else { RecordType::AAAA };
    asked == family || asked == RecordType::ANY
}

/// The name of one instance: its own, or the name in the query if that stands for one instance
/// only.
fn target(query: &Query, found: &FoundService, endpoint: &Endpoint) -> Name {
    if !found.many {
        return query.name.clone();
    }
    let labels = [endpoint.id.as_str(), &found.service, "_i", "discoverd"];
    labels.iter().rev().fold(Name::root(), |name, text| label(&name, text))
}

/// Puts the label `text` before `name`. Ids and names of services are valid labels; other texts are
/// left out.
fn label(name: &Name, text: &str) -> Name {
    name.prepend_label(text).unwrap_or_else(|_| name.clone())
}

fn service(query: &Query, endpoint: &Endpoint, target: Name) -> Record {
    Record::from_rdata(query.name.clone(), 0, RData::SRV(SRV::new(1, 1, endpoint.port, target)))
}

fn address(name: Name, ip: IpAddr) -> Record {
    let data = match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    };
    Record::from_rdata(name, 0, data)
}

fn soa(zone: Name, serial: u32) -> Record {
    let (ns, mbox) = (label(&zone, "ns"), label(&zone, "postmaster"));
    Record::from_rdata(zone, 0, RData::SOA(SOA::new(ns, mbox, serial, 3600, 600, 86400, 0)))
}
