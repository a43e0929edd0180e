//! One host's network: the bridge of its jobs, their addresses, and the firewall rules that
//! determine who may reach whom.
//!
//! It knows only the addresses of other hosts and the tunnel device that the overlay creates, and
//! nothing about services and the programs of jobs. All kernel objects have configurable names, so
//! that several hosts can run side by side in network namespaces.
//!
//! ```no_run
//! # async fn example(job: kit_ids::JobId) -> Result<(), Box<dyn std::error::Error>> {
//! use host_network::{Config, JobRequest, Network, Partition, Subnet};
//! let network = Network::open(Config::new("/var/lib/flynn/network", "192.0.2.10".parse()?)).await?;
//! network.configure("100.100.12.1/24".parse::<Subnet>()?, 1450).await?;
//! let net = network.attach_job(JobRequest::new(job, Partition::User)).await?;
//! println!("start it in {} as {}", net.netns.display(), net.ip);
//! # Ok(()) }
//! ```

mod addresses;
mod arp;
mod coexistence;
mod config;
mod databases;
mod fallback_route;
mod fastpath;
mod floating_ip;
mod groups;
mod job;
mod link;
mod names;
mod namespace;
mod network;
mod nft;
mod outward;
mod overlay;
mod policy;
mod program;
mod ruleset;
mod send_queue;
mod short_names;
mod state_file;
mod subnet;
mod sysctl;
mod wireguard;

pub use addresses::NoAddress;
pub use coexistence::find_conflicts;
pub use config::Config;
pub use floating_ip::{FloatingAddress, FloatingIpError};
pub use job::{Confinement, Endpoint, JobNetwork, JobRequest, Partition, PartitionError};
pub use link::LinkError;
pub use names::{BridgeName, DeviceName, NameError, TableName, VethPrefix};
pub use netplan::{Block, BlockError};
pub use network::{Network, NetworkError, Restored};
pub use nft::NftError;
pub use outward::outward_address;
pub use overlay::{Overlay, OverlayBackend};
pub use ruleset::{FloatingPorts, PortRange};
pub use send_queue::unacknowledged_bytes;
pub use short_names::{GroupNames, ShortNames};
pub use subnet::{Subnet, SubnetError};
pub use wireguard::{EncryptionError, WireGuardConfig};
