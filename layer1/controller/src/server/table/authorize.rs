//! The endpoint that gitreceive and the registry call for their clients.

use controller_api::Role;

use super::Topic;
use super::row::post;
use super::schema::{object, one_of};
use crate::identity::auth::Rule::Authenticated;
use crate::identity::authorize;

pub(super) fn topic() -> Topic {
    let rows = vec![
        post("/authorize", Authenticated, authorize::post, "Check that a push or pull is allowed")
            .note("`login` needs no role, `add-resource` needs admin, and `legacy-push` needs cluster-admin.")
            .checks(Role::Deployer, "`app`")
            .takes("AuthorizeRequest")
            .returns("Authorization"),
    ];
    let schemas = vec![
        one_of("Action", "What the caller wants to do.", &authorize::ACTIONS),
        object(
            "AuthorizeRequest",
            "An action of a git or registry client.",
            &[
                ("action!", "Action", ""),
                ("app", "string?", "A name or ID. Required for `pull`, `push` and `add-resource`."),
            ],
        ),
        object("Authorization", "The action is allowed.", &[("app", "App", "")]),
    ];
    Topic { name: "Git and registry access", rows, schemas }
}
