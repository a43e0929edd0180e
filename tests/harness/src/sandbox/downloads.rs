//! Restricts a sandbox's outside traffic to package downloads.
//!
//! The firewall drops every packet for the outside, except HTTP and HTTPS to the addresses in a set. The sandbox's only
//! name server runs in the caller: it resolves the allowed names with the machine's resolver, and adds their addresses
//! to that set. No other name is looked up, so DNS queries do not leave either.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use anyhow::Context as _;
use hickory_proto::op::{Message, MessageType, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};

use crate::mirrors::Mirrors;
use crate::{command, hosts};

/// More hosts that the sandbox may download from, as `HOST` or `HOST:PORT` and separated by commas. `*` allows every name
/// and port.
pub const HOSTS_ENV: &str = "FLYNN_SANDBOX_HOSTS";
/// The name server's address inside the sandbox.
pub(super) const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 3);

/// Hosts that only serve packages. Others, such as GitHub and Docker Hub, are also defaults of the product, so a
/// scenario has to name them.
const REGISTRIES: [&str; 24] = [
    "api.adoptium.net",
    "cache.ruby-lang.org",
    "conda.anaconda.org",
    "crates.io",
    "deb.debian.org",
    "files.pythonhosted.org",
    "getcomposer.org",
    "index.crates.io",
    "index.rubygems.org",
    "nodejs.org",
    "packages.sury.org",
    "plugins.gradle.org",
    "proxy.golang.org",
    "pypi.org",
    "registry.npmjs.org",
    "registry.yarnpkg.com",
    "repo.maven.apache.org",
    "repo.packagist.org",
    "repo.yarnpkg.com",
    "repo1.maven.org",
    "rubygems.org",
    "static.crates.io",
    "static.rust-lang.org",
    "sum.golang.org",
];
/// While one waits for a lookup, the others can refuse names.
const THREADS: usize = 4;
const MAX_REPORTED_NAMES: usize = 20;
/// So many fit into a response of 512 bytes.
const MAX_ADDRESSES: usize = 8;
const TTL_SECONDS: u32 = 60;

/// The name server of one sandbox. It runs until the process exits.
pub(super) struct Downloads {
    /// Host names, and IP addresses that are allowed without a query.
    allowed: BTreeSet<String>,
    ports: BTreeSet<u16>,
    namespace: PathBuf,
    resolve: fn(&str) -> Vec<Ipv4Addr>,
    resolved: Mutex<BTreeMap<String, (Instant, Vec<Ipv4Addr>)>>,
    refused: Mutex<BTreeSet<String>>,
}

impl Downloads {
    /// For the network namespace at this path.
    pub(super) fn new(namespace: &Path) -> Self {
        let more = std::env::var(HOSTS_ENV).unwrap_or_default();
        let mirrors = Mirrors::of_this_machine();
        Self::with_hosts(namespace, more.split(',').chain(mirrors.hosts()))
    }

    fn with_hosts<'a>(namespace: &Path, more: impl Iterator<Item = &'a str>) -> Self {
        let mut allowed = BTreeSet::new();
        let mut ports = BTreeSet::from([80, 443]);
        for host in REGISTRIES.into_iter().chain(more).map(str::trim) {
            let (name, port) = host.split_once(':').unwrap_or((host, ""));
            allowed.insert(name.to_ascii_lowercase());
            ports.extend(port.parse::<u16>());
        }
        Self {
            allowed,
            ports,
            namespace: namespace.to_owned(),
            resolve: resolve_on_machine,
            resolved: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    /// Installs the firewall and starts the name server.
    pub(super) fn start(self) -> anyhow::Result<Arc<Self>> {
        let ports = if self.allowed.contains("*") {
            String::new()
        } else {
            format!("tcp dport {{ {} }}", list(&self.ports))
        };
        let rules = format!(
            "table inet sandbox {{\nset registries {{ type ipv4_addr; }}\nchain out {{\n\
             type filter hook postrouting priority filter;\n\
             oifname tap0 ip daddr @registries {ports} accept\noifname tap0 counter drop\n}}\n}}\n"
        );
        let socket = inside(&self.namespace, || {
            command::with_input(&["nft", "-f", "-"], rules.as_bytes())?;
            command::run(&["ip", "address", "add", &NAME_SERVER.to_string(), "dev", "lo"])?;
            UdpSocket::bind((NAME_SERVER, 53)).context("cannot start the name server")
        })?;
        for address in self.allowed.iter().filter_map(|host| host.parse().ok()) {
            self.permit(&[address])?;
        }
        let this = Arc::new(self);
        for _ in 0..THREADS {
            let server = this.clone();
            let socket = socket.try_clone()?;
            std::thread::spawn(move || server.serve(&socket));
        }
        Ok(this)
    }

    /// The first names that were not resolved because they are not allowed.
    pub(super) fn refused(&self) -> Vec<String> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    fn serve(&self, socket: &UdpSocket) {
        let mut buffer = [0; 4096];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let request = Message::from_vec(&buffer[..length]).ok();
            if let Some(response) = request.and_then(|it| self.respond(&it).to_vec().ok()) {
                drop(socket.send_to(&response, client));
            }
        }
    }

    fn respond(&self, request: &Message) -> Message {
        let metadata = &request.metadata;
        let mut response = Message::new(metadata.id, MessageType::Response, metadata.op_code);
        response.metadata.recursion_desired = metadata.recursion_desired;
        response.metadata.recursion_available = true;
        let Some(query) = request.queries.first() else { return response };
        response.add_query(query.clone());
        let name = query.name.to_ascii().trim_end_matches('.').to_ascii_lowercase();
        let addresses = self.lookup(&name);
        if addresses.is_empty() {
            response.metadata.response_code = ResponseCode::NXDomain;
        } else if query.query_type == RecordType::A {
            if self.permit(&addresses).is_err() {
                response.metadata.response_code = ResponseCode::ServFail;
                return response;
            }
            response.add_answers(addresses.into_iter().map(|address| {
                Record::from_rdata(query.name.clone(), TTL_SECONDS, RData::A(address.into()))
            }));
        }
        response
    }

    fn lookup(&self, name: &str) -> Vec<Ipv4Addr> {
        if self.allowed.contains(name) || self.allowed.contains("*") {
            return self.resolve_cached(name);
        }
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        if refused.len() < MAX_REPORTED_NAMES {
            refused.insert(name.to_owned());
        }
        Vec::new()
    }

    /// Sends one lookup at a time, and keeps its result for the TTL. Some resolvers drop queries that arrive in a burst. Each
    /// of those blocks a thread for seconds, while the clients' retries form the next burst.
    fn resolve_cached(&self, name: &str) -> Vec<Ipv4Addr> {
        let mut resolved = self.resolved.lock().unwrap_or_else(PoisonError::into_inner);
        resolved.retain(|_, (time, _)| time.elapsed().as_secs() < u64::from(TTL_SECONDS));
        if let Some((_, addresses)) = resolved.get(name) {
            return addresses.clone();
        }
        let addresses = (self.resolve)(name);
        if !addresses.is_empty() {
            resolved.insert(name.to_owned(), (Instant::now(), addresses.clone()));
        }
        addresses
    }

    fn permit(&self, addresses: &[Ipv4Addr]) -> anyhow::Result<()> {
        let change = format!("add element inet sandbox registries {{ {} }}\n", list(addresses));
        let nft = || command::with_input(&["nft", "-f", "-"], change.as_bytes());
        inside(&self.namespace, nft).map(drop)
    }
}

fn list(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

fn resolve_on_machine(name: &str) -> Vec<Ipv4Addr> {
    let addresses = (name, 443).to_socket_addrs().into_iter().flatten();
    let addresses = addresses.filter_map(|address| match address.ip() {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    });
    addresses.take(MAX_ADDRESSES).collect()
}

/// Runs `action` on a thread in a network namespace.
fn inside<T: Send>(
    namespace: &Path,
    action: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    std::thread::scope(|scope| {
        let thread =
            scope.spawn(|| hosts::enter(namespace, libc::CLONE_NEWNET).and_then(|()| action()));
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use hickory_proto::op::{OpCode, Query};
    use hickory_proto::rr::Name;

    use super::*;

    const REGISTRY: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
    const OTHER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 3);
    const MIRROR: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 4);

    fn ip(line: &str) {
        command::run(&Vec::from_iter(["ip"].into_iter().chain(line.split(' ')))).unwrap();
    }

    fn query(name: &str) -> Message {
        let mut request = Message::new(1, MessageType::Query, OpCode::Query);
        request.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        socket.send_to(&request.to_vec().unwrap(), (NAME_SERVER, 53)).unwrap();
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).unwrap();
        Message::from_vec(&buffer[..length]).unwrap()
    }

    fn connects(ip: Ipv4Addr, port: u16) -> bool {
        TcpStream::connect_timeout(&SocketAddr::from((ip, port)), Duration::from_secs(1)).is_ok()
    }

    /// Two network namespaces stand for a sandbox and for the outside.
    #[test]
    fn only_downloads_from_resolved_registries_leave() {
        ip("netns add downloads-inside");
        ip("netns add downloads-outside");
        ip("-n downloads-inside link add tap0 type veth peer name eth0 netns downloads-outside");
        ip("-n downloads-inside address add 192.0.2.1/24 dev tap0");
        for address in [REGISTRY, OTHER, MIRROR] {
            ip(&format!("-n downloads-outside address add {address}/24 dev eth0"));
        }
        ip("-n downloads-inside link set lo up");
        ip("-n downloads-inside link set tap0 up");
        ip("-n downloads-outside link set eth0 up");
        let listen =
            || Ok([22, 443, 3142].map(|port| TcpListener::bind(("0.0.0.0", port)).unwrap()));
        let _servers = inside(Path::new("/run/netns/downloads-outside"), listen).unwrap();
        let namespace = Path::new("/run/netns/downloads-inside");
        let resolve = |_: &str| vec![REGISTRY];
        let downloads = Downloads::with_hosts(namespace, ["192.0.2.4:3142"].into_iter());
        let downloads = Downloads { resolve, ..downloads }.start().unwrap();

        let check = || {
            assert_eq!(query("s3.amazonaws.com.").metadata.response_code, ResponseCode::NXDomain);
            assert!(!connects(REGISTRY, 443), "no allowed name has resolved to it");
            assert_eq!(query("PyPI.org.").answers[0].data, RData::A(REGISTRY.into()));
            assert!(connects(REGISTRY, 443) && connects(MIRROR, 3142));
            assert!(!connects(REGISTRY, 22) && !connects(OTHER, 443));
            assert!(UdpSocket::bind("0.0.0.0:0")?.send_to(b"", (REGISTRY, 53)).is_err());
            Ok(())
        };
        inside(namespace, check).unwrap();
        assert_eq!(downloads.refused(), ["s3.amazonaws.com"]);
    }

    #[test]
    fn concurrent_queries_share_a_lookup_unless_it_fails() {
        static LOOKUPS: AtomicUsize = AtomicUsize::new(0);
        let resolve = |_: &str| match LOOKUPS.fetch_add(1, Ordering::SeqCst) {
            0 => Vec::new(),
            _ => vec![REGISTRY],
        };
        let downloads = Downloads::with_hosts(Path::new("unused"), std::iter::empty());
        let downloads = Downloads { resolve, ..downloads };
        assert!(downloads.lookup("pypi.org").is_empty());
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| assert_eq!(downloads.lookup("pypi.org"), [REGISTRY]));
            }
        });
        assert_eq!(LOOKUPS.load(Ordering::SeqCst), 2);
    }
}
