//! Servers that keep their log in a real etcd.

mod api;
mod faults;
mod server;
mod settings;

pub(crate) use self::api::store_from_env;
