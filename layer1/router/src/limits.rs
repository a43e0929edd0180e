//! All time limits and maximum numbers of the router. The number of connections follows from the number of files
//! that the process may open, so that clients cannot use up all of them. docs/reference/routes.md has the table.

use std::time::Duration;

/// Files that are not connections of clients and backends: reserved ports of the TCP range, listeners, the data
/// directory, streams from controller and discoverd.
const RESERVED_FILES: usize = 2048;

/// One service's share of [`Limits::encoders`].
pub(crate) const ENCODERS_PER_SERVICE: usize = 64;

/// The default for tests, which do not ask the kernel.
const DEFAULT_FILES: usize = 10_000;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// For connecting to a backend.
    pub connect_timeout: Duration,
    /// From the sent request to the head of the response.
    pub response_head_timeout: Duration,
    /// For a backend to acknowledge data. It is exceeded if the host is down, or if the program reads nothing of
    /// a body that is larger than all buffers. The kernel of the host acknowledges requests to busy programs.
    pub backend_write_timeout: Duration,
    /// For a backend's host to acknowledge a request that can be repeated on another backend.
    pub acknowledgement_timeout: Duration,
    /// For a client to acknowledge data: it is unreachable, or does not read its response.
    pub client_write_timeout: Duration,
    /// The same while the router's memory is nearly used up.
    pub client_write_timeout_when_full: Duration,
    /// For a backend to confirm that it supports HTTP/2.
    pub http2_timeout: Duration,
    /// For a client to send the next part of a request's body.
    pub client_body_timeout: Duration,
    /// For the handshake of a connection, and for the head of a request.
    pub request_head_timeout: Duration,
    /// For client connections without a request.
    pub client_idle_timeout: Duration,
    /// The same while few connections are free.
    pub client_idle_timeout_when_full: Duration,
    /// For backend connections without a request.
    pub backend_idle_timeout: Duration,
    /// For reading the rest of a request after its response, without which the client could lose the response.
    pub linger_timeout: Duration,
    /// For a service to accept a request that waits while it sleeps or its job is replaced.
    pub wake_timeout: Duration,
    /// The maximum size of a request's or response's head, and of each buffer of a connection or stream.
    pub head_bytes: usize,
    /// The maximum number of headers.
    pub head_lines: usize,
    /// Concurrent requests on one HTTP/2 connection.
    pub streams: u32,
    /// Idle connections of one worker to one backend.
    pub idle_per_backend: usize,
    /// Client connections: HTTP, tunnels and TCP routes. Further ones wait in the kernel's queue.
    pub clients: usize,
    /// Client connections from one address, unless it is a trusted proxy.
    pub clients_per_address: usize,
    /// Concurrent requests and tunnels, each with a backend connection of its own.
    pub requests: usize,
    /// Concurrent requests from one address, unless it is a trusted proxy.
    pub requests_per_address: usize,
    /// Concurrent requests to one service.
    pub requests_per_service: usize,
    /// Requests that wait for a backend. They also count as concurrent requests.
    pub waiting: usize,
    /// Requests that wait for a backend of one service.
    pub waiting_per_service: usize,
    /// Idle connections to all backends.
    pub idle_backends: usize,
    /// Responses that are being compressed. Further ones are sent uncompressed.
    pub encoders: usize,
}

impl Limits {
    /// Limits that fit into so many open files.
    pub fn for_files(files: usize) -> Self {
        let connections = files.saturating_sub(RESERVED_FILES).max(64);
        let (clients, requests) = (connections * 9 / 20, connections * 9 / 20);
        Self {
            connect_timeout: Duration::from_secs(1),
            response_head_timeout: Duration::from_secs(600),
            // Allows three retransmissions, after 0.2, 0.6 and 1.4 s.
            acknowledgement_timeout: Duration::from_secs(2),
            // As nginx (proxy_send_timeout, send_timeout).
            backend_write_timeout: Duration::from_secs(60),
            client_write_timeout: Duration::from_secs(60),
            client_write_timeout_when_full: Duration::from_secs(5),
            http2_timeout: Duration::from_secs(10),
            client_body_timeout: Duration::from_secs(60),
            request_head_timeout: Duration::from_secs(60),
            client_idle_timeout: Duration::from_secs(300),
            client_idle_timeout_when_full: Duration::from_secs(5),
            backend_idle_timeout: Duration::from_secs(90),
            linger_timeout: Duration::from_secs(5),
            wake_timeout: Duration::from_secs(60),
            head_bytes: 64 * 1024,
            head_lines: 1024,
            streams: 128,
            idle_per_backend: 128,
            clients,
            clients_per_address: clients / 4,
            requests,
            requests_per_address: requests / 4,
            requests_per_service: requests / 2,
            waiting: (requests / 2).min(4096),
            waiting_per_service: (requests / 4).min(1024),
            idle_backends: connections / 10,
            encoders: 2 * ENCODERS_PER_SERVICE,
        }
    }

    /// Limits for as many files as the kernel lets this process have.
    pub fn for_this_process() -> Self {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let now = getrlimit(Resource::Nofile);
        // The soft limit is for programs that use select(2).
        let raised = Rlimit { current: now.maximum, maximum: now.maximum };
        let files = match setrlimit(Resource::Nofile, raised) {
            Ok(()) => now.maximum,
            Err(_) => now.current,
        };
        Self::for_files(files.and_then(|files| usize::try_from(files).ok()).unwrap_or(MAX_FILES))
    }
}

/// Enough for any host; also what "unlimited" means.
const MAX_FILES: usize = 1 << 20;

impl Default for Limits {
    fn default() -> Self {
        Self::for_files(DEFAULT_FILES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_leave_files_for_the_router_itself() {
        for files in [4096, 10_000, 65_536, MAX_FILES] {
            let limits = Limits::for_files(files);
            let open = limits.clients + limits.requests + limits.idle_backends;
            assert!(open + RESERVED_FILES <= files, "{limits:?}");
            assert!(limits.clients_per_address < limits.clients);
            assert!(limits.requests_per_address < limits.requests);
            assert!(limits.requests_per_service < limits.requests);
            assert!((200..=limits.waiting / 2).contains(&limits.waiting_per_service));
            let one_connection = usize::try_from(limits.streams).unwrap();
            assert!(one_connection < limits.requests_per_address);
            let kept = usize::from(router_api::TCP_PORTS.end() - router_api::TCP_PORTS.start()) + 1;
            assert!(
                3 * kept < RESERVED_FILES - 256,
                "each reserved, and listened on by IPv4 and IPv6"
            );
            assert!(limits.client_idle_timeout_when_full < limits.client_idle_timeout);
        }
    }

    #[test]
    fn the_number_of_headers_is_limited_by_the_size_of_the_head() {
        let limits = Limits::default();
        let usual = "x-header: a value of about the length that values usually have\r\n";
        assert!(limits.head_lines * usual.len() >= limits.head_bytes);
    }
}
