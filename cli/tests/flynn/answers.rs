//! The IDs in scripted responses.

pub(crate) const A: &str = "0a000000-0000-4000-8000-000000000001";
pub(crate) const R: &str = "0b000000-0000-4000-8000-000000000001";
pub(crate) const R2: &str = "0b000000-0000-4000-8000-000000000002";
pub(crate) const F: &str = "0c000000-0000-4000-8000-000000000001";
pub(crate) const D: &str = "0d000000-0000-4000-8000-000000000001";
pub(crate) const Q: &str = "0e000000-0000-4000-8000-000000000001";
