//! Who a caller is, what the caller may do, and the audit log of what the caller did.

pub(crate) mod accounts;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod cluster_key;
pub(crate) mod ssh_keys;
