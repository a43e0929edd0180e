//! `flynn-bench`: measures the platform beside a peer in the same run. No run fails because something was
//! slow.
#![expect(clippy::print_stdout, reason = "figures are what it is for")]

mod apps;
mod figures;
mod mariadb;
mod memory;
mod moves;
mod neighbours;
mod network;
mod placement;
mod postgres;
mod proxies;
mod push;
mod real_apps;
mod registry;
mod router;
mod runc;
mod scale;
mod start;
mod wake;
mod working_copy;

use clap::Parser;

#[derive(Parser)]
#[command(name = "flynn-bench", about = "Measures the platform beside its peers")]
enum Bench {
    /// From the request for a job to its first instruction, beside `runc run`
    Start {
        /// How often each
        #[arg(long, default_value_t = 30)]
        rounds: usize,
    },
    /// CPU time per request and latency of the router, nginx, HAProxy, Traefik and Caddy
    Router {
        /// How often each
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Seconds of load
        #[arg(long, default_value_t = 3)]
        seconds: u64,
    },
    /// Memory of the idle platform by process, before and after BENCH_APPS (1,000) deployments and deletions
    Memory,
    /// Latencies, CPU, wake-ups and memory with BENCH_APPS (1,000) apps on fake hosts, beside a tenth of them
    Scale,
    /// The 99th percentile latency of an app beside misbehaving ones
    Neighbours {
        /// How many measurements in each situation
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Also measure beside each kind of app alone
        #[arg(long)]
        each: bool,
    },
    /// Throughput and round trip between jobs, on one host and across two, beside bare links
    Network {
        /// How often each
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Seconds of each load
        #[arg(long, default_value_t = 3)]
        seconds: u64,
    },
    /// Registrations, reads and watches of three discoverds, beside three etcds
    Registry {
        /// How often each
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Seconds of each load
        #[arg(long, default_value_t = 5)]
        seconds: u64,
        /// Only how late a single watcher sees a change
        #[arg(long)]
        only_watch: bool,
    },
    /// Jobs placed on thousands of simulated hosts, by one thread
    Placement {
        /// How often each
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// From the kill of a database's primary to the next acknowledged write, beside Patroni
    Failover {
        /// How often each
        #[arg(long, default_value_t = 20)]
        rounds: usize,
    },
    /// Transactions through three database servers, beside a primary with one synchronous standby
    Pgbench {
        /// How often each
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// One database server of the two benchmarks above
    #[command(hide = true)]
    Peer { volume: std::path::PathBuf, port: u16 },
    /// Commits through three MariaDB servers, beside three that are configured by hand
    Mariadb {
        /// Rounds for each side of a comparison
        #[arg(long, default_value_t = 7)]
        rounds: usize,
    },
    /// The pause of a PostgreSQL move, beside pg_dump and pg_restore with two jobs each
    Move {
        /// The approximate size of the database with its four indexes
        #[arg(long, default_value_t = 1024)]
        megabytes: u64,
    },
    /// The time of `git push`, split by step, and of `flynn env set`
    Push {
        /// How many pushes after the first
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// Time, CPU time and bytes of pushes of apps with large dependencies, beside buildah
    RealApps(real_apps::Options),
    /// From a request for a sleeping app to its response, with and without a health check
    Wake {
        /// How many wakes of each app
        #[arg(long, default_value_t = 11)]
        rounds: usize,
    },
}

fn main() -> anyhow::Result<()> {
    match Bench::parse() {
        Bench::Start { rounds } => start::measure(rounds),
        Bench::Router { rounds, seconds } => router::measure(rounds, seconds),
        Bench::Memory => memory::measure(),
        Bench::Scale => scale::measure(),
        Bench::Neighbours { rounds, each } => neighbours::measure(rounds, each),
        Bench::Network { rounds, seconds } => network::measure(rounds, seconds),
        Bench::Registry { rounds, seconds, only_watch } => {
            registry::measure(rounds, seconds, only_watch);
        }
        Bench::Placement { rounds } => placement::measure(rounds)?,
        Bench::Failover { rounds } => postgres::failover(rounds)?,
        Bench::Pgbench { rounds } => postgres::pgbench(rounds)?,
        Bench::Peer { volume, port } => postgres::run_peer(volume, port)?,
        Bench::Mariadb { rounds } => mariadb::measure(rounds)?,
        Bench::Move { megabytes } => moves::measure(megabytes),
        Bench::Push { rounds } => push::measure(rounds),
        Bench::RealApps(options) => real_apps::measure(&options),
        Bench::Wake { rounds } => wake::measure(rounds),
    }
    Ok(())
}
