//! Files by name for the platform: slugs, layers, build caches.
//!
//! Every change writes a new file under a new id, then points the name to it in one transaction. So a file is
//! visible when all of it is stored, readers finish the file they have begun, and a crash leaves at most
//! contents without a name, which `sweep` removes.
#![forbid(unsafe_code)]

mod access;
mod admins;
mod builds;
mod catalogue;
mod contents;
mod environment;
mod hosts;
mod name;
mod ranges;
mod read;
mod reserve;
mod s3;
mod server;
mod storage;
mod sweep;
mod write;

pub use contents::Backend;
pub use environment::EnvironmentError;
pub use hosts::HostAddresses;
pub use server::{Config, start};
