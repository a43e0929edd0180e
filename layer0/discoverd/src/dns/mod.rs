//! The DNS server: answers queries about names below `discoverd.`, in the cluster's domain and in the
//! querying job's group, and forwards all others.

mod answer;
mod forward;
mod limits;
mod name;
mod serve;
mod short_names;
mod zone;

/// Maximum number of sockets of DNS: for clients that use TCP, and for forwarded queries.
pub const MAX_DNS_SOCKETS: usize = serve::CONNECTIONS + limits::MAX_QUERIES;

pub(crate) use serve::{Recursors, start};
pub(crate) use zone::Zone;
