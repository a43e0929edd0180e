//! The kernel settings that jobs depend on, in the caller's network namespace. [`TABLE`] lists all of them.
//!
//! Other programs change them at any time: `sysctl --system` and systemd-sysctl apply the files in `sysctl.d` again,
//! udev applies their patterns to each new link, and systemd-networkd sets forwarding on the links that it manages.

mod files;
mod repairs;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use kit_atomic_file::unless_missing;

pub(crate) use repairs::Repairs;

const ROOT: &str = "/proc/sys";
const IP_FORWARD: &str = "net/ipv4/ip_forward";

/// Where a setting applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Machine,
    /// A limit that must not be 0. It is never written, because it is the operator's security policy.
    Limit,
    /// Each link on which packets from or to jobs arrive.
    Routed,
    Bridge,
    /// The WireGuard device and the host's end of each job's link. Repairs are not reported: the bridge has the
    /// same setting.
    Unaddressed,
    /// The WireGuard device and the link that carries its packets, if they filter strictly.
    Encrypted,
    /// The inside of a job's namespace, which the machine's settings do not reach.
    Job,
}

#[derive(Debug)]
struct Row {
    scope: Scope,
    /// Below [`ROOT`]. `LINK` stands for the link's name.
    path: &'static str,
    value: &'static str,
    /// Another setting that changes or overrides this one.
    also: Option<&'static str>,
    /// What happens with another value.
    effect: &'static str,
}

const TABLE: &[Row] = &[
    Row {
        scope: Scope::Machine,
        path: IP_FORWARD,
        value: "1",
        also: Some("net/ipv4/conf/all/forwarding"),
        effect: "jobs cannot reach each other or the internet",
    },
    Row {
        scope: Scope::Limit,
        path: "user/max_user_namespaces",
        value: "15000",
        also: None,
        effect: "no job of an app can start",
    },
    Row {
        scope: Scope::Routed,
        path: "net/ipv4/conf/LINK/forwarding",
        value: "1",
        also: None,
        effect: "the traffic of jobs is dropped on that link",
    },
    // The bridge responds to ARP requests for every job, so that packets between its isolated ports are routed through
    // the firewall.
    Row {
        scope: Scope::Bridge,
        path: "net/ipv4/conf/LINK/proxy_arp_pvlan",
        value: "1",
        also: None,
        effect: "jobs on this host cannot reach each other",
    },
    Row {
        scope: Scope::Bridge,
        path: "net/ipv4/neigh/LINK/proxy_delay",
        value: "0",
        also: None,
        effect: "the first connection between two jobs is delayed",
    },
    Row {
        scope: Scope::Bridge,
        path: "net/ipv4/conf/LINK/send_redirects",
        value: "0",
        also: None,
        effect: "jobs get ICMP redirects that they cannot follow",
    },
    Row {
        scope: Scope::Bridge,
        path: "net/ipv6/conf/LINK/disable_ipv6",
        value: "1",
        also: Some("net/ipv6/conf/all/disable_ipv6"),
        effect: "the links of jobs get IPv6 addresses",
    },
    Row {
        scope: Scope::Unaddressed,
        path: "net/ipv6/conf/LINK/disable_ipv6",
        value: "1",
        also: None,
        effect: "browsers on the host abort their requests whenever a job starts",
    },
    // With 2, the kernel only requires some route to a packet's source.
    Row {
        scope: Scope::Encrypted,
        path: "net/ipv4/conf/LINK/rp_filter",
        value: "2",
        also: Some("net/ipv4/conf/all/rp_filter"),
        effect: "the encrypted traffic of other hosts is dropped",
    },
    Row {
        scope: Scope::Job,
        path: "net/ipv4/ping_group_range",
        value: "0 2147483647",
        also: None,
        effect: "processes without capabilities cannot ping",
    },
    Row {
        scope: Scope::Job,
        path: "net/ipv4/ip_unprivileged_port_start",
        value: "0",
        also: None,
        effect: "processes without capabilities cannot bind low ports",
    },
    // About 100 s, the minimum that RFC 1122 recommends. Keepalives do not help while data is unacknowledged, and
    // `TCP_USER_TIMEOUT` would also disconnect a peer that only stops reading.
    Row {
        scope: Scope::Job,
        path: "net/ipv4/tcp_retries2",
        value: "8",
        also: None,
        effect: "a database server keeps the locks of a lost client for 15 minutes",
    },
    Row {
        scope: Scope::Job,
        path: "net/ipv6/conf/LINK/disable_ipv6",
        value: "1",
        also: None,
        effect: "the job gets an IPv6 address that reaches nothing",
    },
];

impl Row {
    fn accepts(&self, value: &str) -> bool {
        if self.scope == Scope::Limit {
            return value != "0";
        }
        value.split_whitespace().eq(self.value.split_whitespace())
    }

    /// Returns the earlier value if it was wrong. A setting is missing if its link is gone, or the kernel has no IPv6.
    fn apply(&self, path: &str) -> io::Result<Option<String>> {
        let found = match read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        if self.accepts(&found) {
            return Ok(None);
        }
        if self.scope == Scope::Limit {
            return Err(io::Error::other("it is 0, which may be a security policy"));
        }
        write(path, self.value)?;
        Ok(Some(found))
    }
}

/// The rows of a scope, with their paths for a link.
fn rows(scope: Scope, link: &str) -> impl Iterator<Item = (&'static Row, String)> {
    let rows = TABLE.iter().filter(move |row| row.scope == scope);
    rows.map(move |row| (row, row.path.replace("LINK", link)))
}

/// Applies the settings of a scope for the first time.
pub(crate) fn set(scope: Scope, link: &str) -> io::Result<()> {
    for (row, path) in rows(scope, link) {
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", name(&path)));
        row.apply(&path).map_err(named)?;
    }
    Ok(())
}

/// Lets packets whose loopback addresses are translated use a link. Only for the inside of a job's namespace.
pub(crate) fn route_loopback(link: &str) -> io::Result<()> {
    write(&format!("net/ipv4/conf/{link}/route_localnet"), "1")
}

pub(crate) fn is_forwarding() -> io::Result<bool> {
    Ok(read(IP_FORWARD)? == "1")
}

/// The settings that would be lost by a change of `ip_forward` and back, by path. The kernel copies each change to
/// `forwarding` of every link, and its opposite to `accept_redirects`.
pub(crate) fn lost_by_forwarding() -> io::Result<BTreeMap<String, String>> {
    let global = read(IP_FORWARD)?;
    let mut resets = vec![("net/ipv4/conf/all/accept_redirects".to_owned(), "1")];
    for link in std::fs::read_dir(Path::new(ROOT).join("net/ipv4/conf"))? {
        let path = format!("net/ipv4/conf/{}/forwarding", link?.file_name().to_string_lossy());
        resets.push((path, global.as_str()));
    }
    let differing = resets.into_iter().filter_map(|(path, reset)| {
        let value = read(&path).ok().filter(|value| value != reset)?;
        Some((path, value))
    });
    Ok(differing.collect())
}

/// Restores what [`is_forwarding`] and [`lost_by_forwarding`] returned.
pub(crate) fn restore_forwarding(was_on: bool, lost: &BTreeMap<String, String>) -> io::Result<()> {
    if !was_on {
        write(IP_FORWARD, "0")?;
    }
    lost.iter().try_for_each(|(path, value)| write(path, value))
}

fn read(path: &str) -> io::Result<String> {
    Ok(std::fs::read_to_string(Path::new(ROOT).join(path))?.trim().to_owned())
}

fn write(path: &str, value: &str) -> io::Result<()> {
    unless_missing(std::fs::write(Path::new(ROOT).join(path), value))
}

/// Converts a path to the name that `sysctl` shows, or back. A dot in a link's name is a slash there.
fn name(path: &str) -> String {
    let swap = |character| match character {
        '/' => '.',
        '.' => '/',
        other => other,
    };
    path.chars().map(swap).collect()
}
