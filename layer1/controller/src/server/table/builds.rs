//! Unattended builds, deploy keys, and git over SSH.

use controller_api::{BuildKind, BuildOutcome, BuildState, Role};

use super::Topic;
use super::row::{Row, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::identity::auth::Rule::{App, Authenticated, ClusterAdmin};
use crate::identity::ssh_keys::{self, server};
use crate::integrations::builds::{self, claims, deploy_key, output};
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    let schemas = build_schemas().into_iter().chain(claim_schemas()).chain(key_schemas());
    Topic { name: "Builds and SSH keys", rows: rows(), schemas: schemas.collect() }
}

fn rows() -> Vec<Row> {
    let (viewer, deployer) = (App(Role::Viewer), App(Role::Deployer));
    vec![
        get("/apps/{app}/builds", viewer, builds::list, "List an app's builds")
            .note("The newest is first.")
            .returns("[Build]"),
        post("/apps/{app}/builds", deployer, builds::create, "Build and deploy")
            .note("The build replaces the app's queued one, and runs with the caller's rights.")
            .takes("NewBuild")
            .returns("Build"),
        post(
            "/apps/{app}/builds/archive",
            deployer,
            builds::create_from_archive,
            "Build and deploy an archive",
        )
        .uploads("application/x-tar")
        .limit(BodyLimit::ARCHIVE)
        .returns("Build"),
        get("/apps/{app}/builds/{id}", viewer, builds::get, "Get a build")
            .note("Its number can be used in place of its ID.")
            .returns("Build"),
        delete("/apps/{app}/builds/{id}", deployer, builds::cancel, "Cancel a build")
            .returns("Build"),
        get("/apps/{app}/builds/{id}/output", viewer, output::get, "Get a build's output")
            .note("A stream follows it until the build finishes.")
            .header("Last-Event-Id", "count", "Resumes a stream after this event.")
            .downloads("text/plain")
            .streams("BuildOutput"),
        get("/apps/{app}/deploy-key", deployer, deploy_key::get, "Get an app's deploy key")
            .returns("DeployKey"),
        post(
            "/apps/{app}/deploy-key",
            App(Role::Admin),
            deploy_key::replace,
            "Replace a deploy key",
        )
        .note("The known hosts are forgotten too.")
        .returns("DeployKey"),
        post("/build-claims", ClusterAdmin, claims::create, "Claim a queued build")
            .note("For gitreceive. It waits up to 20 seconds for one.")
            .returns("BuildClaim?"),
        put("/build-claims/{id}", ClusterAdmin, claims::report, "Report on a claimed build")
            .takes("BuildReport")
            .limit(BodyLimit::LARGE)
            .returns("{any}"),
        get("/keys", Authenticated, ssh_keys::list, "List SSH keys")
            .note("Users get their own, and cluster admins those of all users.")
            .returns("[SshKey]"),
        post("/keys", Authenticated, ssh_keys::add, "Add an SSH key")
            .note("It requires a session that began within the last hour.")
            .takes("NewSshKey")
            .returns("SshKey"),
        delete("/keys/{id}", Authenticated, ssh_keys::remove, "Remove an SSH key")
            .returns("SshKey"),
        get("/ssh", Authenticated, server::get, "Get the SSH server's address and public key")
            .returns("SshServer"),
        get("/ssh/host-key", ClusterAdmin, server::host_key, "Get the SSH server's private key")
            .note("For gitreceive.")
            .returns("SshSecret"),
        post("/ssh/logins", ClusterAdmin, server::login, "Exchange an SSH key for a token")
            .note("For gitreceive.")
            .takes("SshLogin")
            .returns("SshSecret"),
        post("/ssh/logouts", ClusterAdmin, server::logout, "Revoke the token of an SSH session")
            .takes("SshSecret")
            .returns("{any}"),
    ]
}

fn build_schemas() -> Vec<Schema> {
    vec![
        object(
            "NewBuild",
            "Either `git` or `image`.",
            &[
                ("git", "GitSource", ""),
                ("image", "string", "Such as `nginx:1.27`."),
                ("port", "count", "The port of the image's server. It becomes the app's `PORT`."),
            ],
        ),
        object(
            "GitSource",
            "A repository to fetch.",
            &[
                ("url!", "string", "An HTTPS URL may contain a user name and password."),
                ("reference", "string", "A branch, tag or commit. The default branch if absent."),
            ],
        ),
        one_of("BuildState", "All but the first two are final.", BuildState::ALL),
        one_of("BuildKind", "What a build is made from.", BuildKind::ALL),
        object(
            "Build",
            "A build and its deployment.",
            &[
                ("id!", "uuid", ""),
                ("app!", "uuid", ""),
                ("number!", "count", "Counts the app's builds from 1."),
                ("state!", "BuildState", ""),
                ("kind!", "BuildKind", ""),
                ("source!", "string", "`URL#REF` without credentials, the image, or `archive`."),
                ("commit!", "string", ""),
                ("message!", "string", "The first line of the commit message."),
                ("author!", "string", "The commit's author."),
                ("requested_by!", "string", ""),
                ("release", "uuid", ""),
                ("error!", "string", "Why the build did not succeed."),
                ("created_at!", "time", ""),
                ("started_at", "time", ""),
                ("finished_at", "time", ""),
            ],
        ),
        object(
            "BuildOutput",
            "Lines of a build's output.",
            &[
                ("position!", "count", "The event's ID."),
                ("text!", "string", ""),
                ("build", "Build", "The finished build, in the last event."),
            ],
        ),
    ]
}

fn claim_schemas() -> Vec<Schema> {
    vec![
        object(
            "BuildClaim",
            "A build that gitreceive runs.",
            &[
                ("id!", "uuid", ""),
                ("app!", "uuid", ""),
                ("input!", "{any}", "The source, with its credential."),
                ("token!", "string", "Has the requester's role on the app."),
                ("position!", "count", "The length of the output so far."),
                ("private_key!", "string", "The deploy key, for an SSH URL."),
                ("known_hosts!", "string", ""),
            ],
        ),
        object(
            "BuildReport",
            "The progress of a claimed build. It renews the claim.",
            &[
                ("token!", "string", "That of the claim."),
                ("position", "count", "Where `output` begins."),
                ("output", "string", ""),
                ("fetched", "{string}", "`commit`, `message`, `author` and `new_host`."),
                ("outcome", "BuildOutcome", "Only in the last report."),
                ("error", "string", ""),
            ],
        ),
        one_of("BuildOutcome", "How gitreceive's work on a build ended.", BuildOutcome::ALL),
    ]
}

fn key_schemas() -> Vec<Schema> {
    vec![
        object(
            "DeployKey",
            "The key with which an app's builds fetch over SSH.",
            &[
                ("public_key!", "string", ""),
                ("fingerprint!", "string", ""),
                ("known_hosts!", "string", "The host keys that builds have seen."),
                ("created_at!", "time", ""),
            ],
        ),
        object("NewSshKey", "A public key.", &[("key!", "string", "In OpenSSH's format.")]),
        object(
            "SshKey",
            "A user's public key.",
            &[
                ("id!", "uuid", ""),
                ("user!", "string", "The owner's email address."),
                ("key!", "string", ""),
                ("fingerprint!", "string", ""),
                ("comment!", "string", ""),
                ("created_at!", "time", ""),
                ("last_used_at", "time", ""),
            ],
        ),
        object(
            "SshServer",
            "The server of git over SSH.",
            &[
                ("url", "string", "Absent if it has no route."),
                ("public_key!", "string", ""),
                ("fingerprint!", "string", ""),
            ],
        ),
        object(
            "SshLogin",
            "A key that a client has offered.",
            &[
                ("fingerprint!", "string", ""),
                ("app", "string", "Without it, the key is only looked up."),
            ],
        ),
        object("SshSecret", "A private key or a token.", &[("secret!", "string", "")]),
    ]
}
