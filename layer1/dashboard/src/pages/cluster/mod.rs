//! The state of the whole cluster, for its admins.

mod backup;
mod findings;
mod hosts;
pub(super) mod summary;

use crate::Routes;

pub(super) fn routes() -> Routes {
    hosts::routes().merge(findings::routes()).merge(backup::routes())
}
