//! The endpoint that gitreceive and the registry call for their clients.

use controller_api as api;
use controller_api::Role;

use super::row::{Cheap, Row, Unaudited, post};
use crate::apps::authorize;
use crate::identity::auth::Rule::Authenticated;
use crate::request::Decoding;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    vec![
        post("/authorize", Authenticated, Unaudited, Cheap, authorize::post, "Check that a push or pull is allowed")
            .note("`login` needs no role, and `add-resource` needs admin.")
            .checks(Role::Deployer, "`app`")
            .takes::<api::AuthorizeRequest>()
            .extension(Decoding::IgnoreNulls)
            .returns::<api::Authorization>(),
    ]
}
