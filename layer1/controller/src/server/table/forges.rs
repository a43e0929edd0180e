//! Endpoints for connections to forges, their webhooks, previews and GitHub Apps.

use controller_api::{DeliveryOutcome, ForgeAccess, ForgeType, PreviewState, Role};

use super::Topic;
use super::row::{JSON, delete, get, post, put};
use super::schema::{Schema, object, one_of};
use crate::identity::auth::Rule::{App, Authenticated, Public};
use crate::integrations::forges::{self, connect, github_apps, hooks};
use crate::integrations::previews;
use crate::request::body_limit::BodyLimit;

pub(super) fn topic() -> Topic {
    let (viewer, deployer, admin) = (App(Role::Viewer), App(Role::Deployer), App(Role::Admin));
    let rows = vec![
        get("/apps/{app}/forge", viewer, forges::get, "Get an app's connection to a repository")
            .returns("ForgeLink?"),
        post("/apps/{app}/forge", admin, connect::create, "Connect an app to a repository")
            .note("Previews and GitHub Apps require the role admin on the app's team.")
            .takes("NewForgeLink")
            .returns("ConnectedForge"),
        put(
            "/apps/{app}/forge",
            admin,
            connect::update,
            "Change an app's connection to a repository",
        )
        .note("Later builds run with the caller's rights.")
        .takes("ForgeLinkUpdate")
        .returns("ForgeLink"),
        delete(
            "/apps/{app}/forge",
            admin,
            forges::disconnect,
            "Disconnect an app from its repository",
        )
        .note("Its previews are deleted afterwards.")
        .returns("DisconnectedForge"),
        post("/apps/{app}/forge/builds", deployer, forges::deploy, "Deploy the connected branch")
            .returns("Build"),
        post("/hooks/{id}", Public, hooks::receive, "Receive a forge's webhook")
            .note("The forge's signature takes the place of a credential.")
            .uploads(JSON)
            .limit(BodyLimit::WEBHOOK)
            .returns("{[string]}"),
        get("/apps/{app}/previews", viewer, previews::list, "List an app's previews")
            .returns("[Preview]"),
        post(
            "/apps/{app}/previews/{number}/approval",
            deployer,
            previews::approve,
            "Approve a commit for a preview",
        )
        .note("It also builds a failed or removed preview again.")
        .takes("PreviewApproval")
        .returns("Preview"),
        delete("/apps/{app}/previews/{number}", deployer, previews::remove, "Remove a preview")
            .note("Its app is deleted afterwards."),
        get(
            "/apps/{app}/preview-env",
            deployer,
            previews::env,
            "Get the variables of new previews",
        )
        .returns("{string}"),
        post(
            "/apps/{app}/preview-env",
            deployer,
            previews::update_env,
            "Change the variables of new previews",
        )
        .note("Null removes a variable.")
        .takes("{string?}")
        .limit(BodyLimit::MEDIUM)
        .returns("{string}"),
        get(
            "/teams/{team}/github-apps",
            Authenticated,
            github_apps::list,
            "List a team's GitHub Apps",
        )
        .checks(Role::Admin, "the team")
        .returns("[GitHubApp]"),
        post(
            "/teams/{team}/github-manifests",
            Authenticated,
            github_apps::start,
            "Start to register a GitHub App",
        )
        .checks(Role::Admin, "the team")
        .takes("NewGitHubApp")
        .returns("GitHubAppManifest"),
        post(
            "/teams/{team}/github-apps",
            Authenticated,
            github_apps::finish,
            "Register a GitHub App",
        )
        .checks(Role::Admin, "the team")
        .takes("GitHubAppCode")
        .returns("GitHubApp"),
        delete(
            "/teams/{team}/github-apps/{id}",
            Authenticated,
            github_apps::remove,
            "Remove a GitHub App",
        )
        .checks(Role::Admin, "the team"),
        get(
            "/teams/{team}/github-apps/{id}/repositories",
            Authenticated,
            github_apps::repositories,
            "List a GitHub App's repositories",
        )
        .checks(Role::Admin, "the team")
        .returns("[GitHubRepository]"),
    ];
    let schemas =
        [link_schemas(), preview_schemas(), github_schemas()].into_iter().flatten().collect();
    Topic { name: "Forges and previews", rows, schemas }
}

fn link_schemas() -> Vec<Schema> {
    vec![
        one_of("ForgeType", "A forge's product.", ForgeType::ALL),
        one_of("ForgeAccess", "How Flynn calls a forge's API.", ForgeAccess::ALL),
        one_of("DeliveryOutcome", "What came of a webhook.", DeliveryOutcome::ALL),
        object(
            "NewForgeLink",
            "The repository to deploy from.",
            &[
                ("url!", "string", "Its HTTP or SSH URL."),
                (
                    "branch",
                    "string?",
                    "By default its default branch, or `main` without a credential.",
                ),
                ("type", "ForgeType?", "Required unless it follows from the host name."),
                ("server", "string?", "The forge's web URL, if it does not follow from `url`."),
                ("token", "string?", "An access token. It is never returned."),
                (
                    "github_app",
                    "string?",
                    "The ID of one of the team's GitHub Apps, in place of a token.",
                ),
                ("ca", "string?", "PEM certificates to trust for the API instead of the system's."),
                ("preview_limit", "count?", "0 turns previews off."),
            ],
        ),
        object(
            "ForgeLinkUpdate",
            "What is absent stays as it is.",
            &[("branch", "string?", ""), ("token", "string?", ""), ("preview_limit", "count?", "")],
        ),
        object(
            "ForgeLink",
            "An app's connection to a repository.",
            &[
                ("type!", "ForgeType", ""),
                ("repository!", "string", "Such as `acme/shop`."),
                ("url!", "string", "The repository's web page."),
                ("branch!", "string", ""),
                ("access!", "ForgeAccess", ""),
                ("preview_limit!", "count", ""),
                ("connected_by!", "string", "Whose rights builds run with."),
                ("webhook_url!", "string?", "Only admins get it."),
                ("last_error!", "string?", "Why a build was not queued or a status was not sent."),
                ("deliveries!", "[ForgeDelivery]", "The newest first."),
                ("created_at!", "time", ""),
            ],
        ),
        object(
            "ForgeDelivery",
            "A webhook that was received.",
            &[
                ("event!", "string", "Empty if it was rejected."),
                ("outcome!", "DeliveryOutcome", ""),
                ("detail!", "string", ""),
                ("received_at!", "time", ""),
            ],
        ),
        object(
            "ConnectedForge",
            "A new connection.",
            &[
                ("link!", "ForgeLink", ""),
                ("setup!", "ForgeSetup?", "Present without a credential."),
                ("warnings!", "[string]", ""),
            ],
        ),
        object(
            "ForgeSetup",
            "What to enter in the repository's settings.",
            &[
                ("webhook_url!", "string", ""),
                ("secret!", "string", "It cannot be read again."),
                ("deploy_key!", "string?", "Present for an SSH URL."),
            ],
        ),
        object(
            "DisconnectedForge",
            "A removed connection.",
            &[("warnings!", "[string]", "What is left to remove on the forge.")],
        ),
    ]
}

fn preview_schemas() -> Vec<Schema> {
    vec![
        one_of("PreviewState", "The state of a preview.", PreviewState::ALL),
        object(
            "Preview",
            "An open pull request and its app.",
            &[
                ("number!", "count", ""),
                ("title!", "string", ""),
                ("author!", "string", ""),
                ("url!", "string", "The pull request's web page."),
                ("commit!", "string", "The pull request's head."),
                ("fork!", "boolean", ""),
                ("state!", "PreviewState", ""),
                ("app!", "string?", "The name of the preview's app."),
                ("domain!", "string?", ""),
                ("build!", "uuid?", "The app's latest build."),
                ("error!", "string?", ""),
                ("expires_at!", "time", ""),
            ],
        ),
        object(
            "PreviewApproval",
            "The commit that was reviewed.",
            &[("commit!", "string", "The full ID of the pull request's head.")],
        ),
    ]
}

fn github_schemas() -> Vec<Schema> {
    vec![
        object(
            "GitHubApp",
            "A GitHub App that belongs to one team.",
            &[
                ("id!", "uuid", ""),
                ("team!", "string", ""),
                ("name!", "string", ""),
                ("install_url!", "string", "The page on which its owner chooses its repositories."),
                ("created_at!", "time", ""),
            ],
        ),
        object(
            "NewGitHubApp",
            "Where to register a GitHub App.",
            &[
                ("organization", "string?", "By default the personal account."),
                ("server", "string?", "The URL of a GitHub Enterprise Server."),
            ],
        ),
        object(
            "GitHubAppManifest",
            "The form that a browser must send to GitHub.",
            &[
                ("action!", "string", ""),
                ("manifest!", "string", "The value of the field `manifest`."),
            ],
        ),
        object(
            "GitHubAppCode",
            "The parameters of GitHub's redirect.",
            &[("code!", "string", ""), ("state!", "string", "")],
        ),
        object(
            "GitHubRepository",
            "A repository on which a GitHub App is installed.",
            &[("name!", "string", ""), ("url!", "string", ""), ("private!", "boolean", "")],
        ),
    ]
}
