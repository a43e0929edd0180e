//! Fixtures for end-to-end tests: real hosts, platforms and clusters.

mod cluster;
mod counts;
mod history;
mod jobs;
mod load;
pub mod neighbours;
mod node;
mod packaged;
mod platform;
mod released;
pub mod several;

pub use cluster::{
    Cluster, on_cluster, on_cluster_with_disk_size, on_peered_hosts, on_prepared_cluster,
    on_restored_cluster, on_wireguard_cluster, on_wireguard_hosts,
};
pub use counts::Counts;
pub use history::History;
pub use jobs::{Output, Run};
pub use load::{Load, LoadReport};
pub use node::{
    Node, TIMEOUT, binaries, enter_network, on_bare_host, on_host, on_host_with_disk,
    on_host_with_disk_size, on_small_host, retry, until,
};
pub use packaged::{install_package, on_packaged_cluster, start_packaged_daemon};
pub use platform::{
    DOMAIN, Platform, controller_client, on_default_platform, on_installed_platform, on_platform,
    on_platform_with_disk, routed_client,
};
pub use released::on_released_platform;
