//! A client of etcd's JSON gateway that stays inside one key prefix.
#![forbid(unsafe_code)]

mod client;
mod error;
mod gateway;
mod settings;

pub use client::{Client, Condition, KeyValue, Lease, Operation};
pub use error::EtcdError;
pub use settings::{Credentials, Settings, SettingsError};
