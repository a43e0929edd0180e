//! An app's repository and previews, a team's GitHub Apps, and the webhooks of forges.

mod github;
pub(super) mod hooks;
mod previews;
mod repository;

use crate::Routes;

pub(super) fn routes() -> Routes {
    repository::routes().merge(previews::routes()).merge(github::routes())
}
