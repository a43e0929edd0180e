//! Tests of a router in this process, with simulated sources and backends on loopback.
#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod support;

mod api;
mod app_log;
mod balancing;
mod compression;
mod counters;
mod error_pages;
mod forwarding;
mod grpc;
mod guards;
mod handovers;
mod health;
mod limits;
mod lost_host;
mod maintenance;
mod prefixes;
mod proxies;
mod rate_limits;
mod redirects;
mod replacing;
mod restart;
mod router_lines;
mod settings;
mod sleeping;
mod sources;
mod spellings;
mod tcp_routes;
mod tls;
mod udp_routes;
mod upgrades;
