//! Installs, updates and removes Flynn on a host.
