//! `flynn forge`: deploys an app from a repository on GitHub, GitLab or Gitea.

use controller_api::{
    ClientError, ConnectedForge, ForgeAccess, ForgeLink, ForgeLinkUpdate, ForgeSetup, ForgeType,
    NewForgeLink,
};
use kit_terminal::{Table, printable_line};

use crate::arguments::options::WithJson;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::requests::forge_failed;
use crate::error::{Error, Result};
use crate::render::age;

pub(crate) type Args = WithJson<Action>;

/// Deploy each push to a branch on GitHub, GitLab or Gitea
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Show the connection and its latest webhook deliveries
    Show,
    /// Connect a repository. Without a token, print what to enter in its settings
    Connect(Connect),
    /// Change the connection. Later builds run with your rights
    Update {
        #[command(flatten)]
        settings: Settings,
        /// Remove the watch paths, so that every push deploys
        #[arg(long, conflicts_with = "watch")]
        watch_all: bool,
        /// Do not ask before deleting previews
        #[arg(short, long)]
        yes: bool,
    },
    /// Deploy the branch now
    Deploy,
    /// Stop deploying, delete all previews, and remove the webhook and the deploy key
    #[command(name = "remove", alias = "disconnect")]
    Disconnect {
        /// Do not ask before deleting previews
        #[arg(short, long)]
        yes: bool,
    },
    /// List or remove a team's GitHub Apps. The dashboard registers them
    GithubApps {
        /// Remove the GitHub App with this ID from Flynn
        #[arg(long, value_name = "id")]
        remove: Option<String>,
        /// The team's name
        team: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// The branch to deploy. For a new connection, the repository's default branch, or main without a token
    #[arg(long, value_name = "branch")]
    branch: Option<String>,
    /// Read an access token from stdin, with which Flynn adds the webhook and the deploy key, and sets commit statuses
    #[arg(long)]
    token_stdin: bool,
    /// How many pull requests can have a preview at a time; 0 turns previews off and deletes them. For a new connection, 3
    #[arg(long, value_name = "count")]
    previews: Option<u16>,
    /// Skip pushes that change no file in this path, such as apps/web or '**/*.lock'; a leading ! excludes. Repeat it for
    /// each path. It replaces the former list
    #[arg(long, value_name = "pattern")]
    watch: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Connect {
    #[command(flatten)]
    settings: Settings,
    /// github, gitlab or gitea [default: by the host name]
    #[arg(long = "type", value_name = "type")]
    kind: Option<ForgeType>,
    /// The forge's web URL, if it does not follow from the repository's
    #[arg(long, value_name = "url")]
    server: Option<String>,
    /// Use this GitHub App of the team instead of a token
    #[arg(long, value_name = "id", conflicts_with = "token_stdin")]
    github_app: Option<String>,
    /// Trust the CA certificates in this PEM file for the forge's API
    #[arg(long = "ca-file", value_name = "file")]
    ca: Option<String>,
    /// The repository's URL. Without a token, a private repository needs its SSH URL
    url: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let action = args.action.unwrap_or(Action::Show);
    if let Action::GithubApps { remove, team } = &action {
        return github_apps(team, remove.as_deref(), args.json, context).await;
    }
    let (controller, app) = context.controller_and_app()?;
    match action {
        Action::Show | Action::GithubApps { .. } => match controller.forge(&app).await.map_err(forge_failed)? {
            link if args.json => context.json(&link),
            Some(link) => show(&link, context),
            None => context.stderr(format!(
                "{app} is not connected to a repository. Connect one with `flynn -a {app} forge connect URL`."
            )),
        },
        Action::Connect(Connect { settings, kind, server, github_app, ca, url }) => {
            let ca = ca.map(|file| context.read_text(&file)).transpose()?;
            let ForgeLinkUpdate { branch, token, preview_limit, watch_paths } = settings.read(context)?;
            let watch_paths = watch_paths.unwrap_or_default();
            let new = NewForgeLink { url, branch, kind, server, token, github_app, ca, preview_limit, watch_paths };
            let connected = controller.connect_forge(&app, &new).await.map_err(forge_failed)?;
            if args.json { context.json(&connected) } else { report(&connected, &app, context) }
        }
        Action::Update { settings, watch_all, yes } => {
            let mut update = settings.read(context)?;
            if watch_all {
                update.watch_paths = Some(Vec::new());
            }
            let old = controller.forge(&app).await.map_err(forge_failed)?.map(|link| link.branch);
            let changes_branch = update.branch.is_some() && update.branch != old;
            let deletes = changes_branch || update.preview_limit == Some(0);
            if deletes && !yes && !confirm_deletion(&controller, &app, context).await? {
                return Ok(());
            }
            let link = controller.update_forge(&app, &update).await.map_err(forge_failed)?;
            if args.json {
                return context.json(&link);
            }
            show(&ForgeLink { deliveries: Vec::new(), ..link }, context)?;
            if !changes_branch {
                return Ok(());
            }
            context.stderr(format!("To deploy the branch now: flynn -a {app} forge deploy"))
        }
        Action::Deploy => {
            let build = controller.deploy_forge(&app).await.map_err(forge_failed)?;
            if args.json {
                return context.json(&build);
            }
            let number = build.number;
            context.stderr(format!("Queued build {number}. Follow it with `flynn -a {app} build {number}`."))
        }
        Action::Disconnect { yes } => {
            if !yes && !confirm_deletion(&controller, &app, context).await? {
                return Ok(());
            }
            let disconnected = controller.disconnect_forge(&app).await.map_err(forge_failed)?;
            if args.json {
                return context.json(&disconnected);
            }
            context.stderr(format!("Disconnected {app} from its repository."))?;
            warn(&disconnected.warnings, context)
        }
    }
}

impl Settings {
    fn read(self, context: &mut Context<'_>) -> Result<ForgeLinkUpdate> {
        let token = self.token_stdin.then(|| context.read_line("token")).transpose()?;
        let watch_paths = Some(self.watch).filter(|paths| !paths.is_empty());
        Ok(ForgeLinkUpdate {
            branch: self.branch,
            token,
            preview_limit: self.previews,
            watch_paths,
        })
    }
}

/// Asks only if the app has previews.
async fn confirm_deletion(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
) -> Result<bool> {
    let previews = controller.previews(app).await.map_err(forge_failed)?;
    let names: Vec<_> = previews.into_iter().filter_map(|preview| preview.app).collect();
    let question = format!("This deletes {} with all data. Continue?", names.join(", "));
    Ok(names.is_empty() || context.confirm(&question)?)
}

fn report(connected: &ConnectedForge, app: &str, context: &mut Context<'_>) -> Result<()> {
    let ForgeLink { kind, url, branch, watch_paths, .. } = &connected.link;
    context.stderr(format!("Connected {app} to the branch {branch} of {url}."))?;
    warn(&connected.warnings, context)?;
    if let Some(ForgeSetup { webhook_url, secret, deploy_key }) = &connected.setup {
        let events = match kind {
            ForgeType::GitHub | ForgeType::Gitea => "pushes and pull requests",
            ForgeType::GitLab => "push events and merge request events",
        };
        context.stdout(format!(
            "Add this webhook in the repository's settings. The secret is not shown again.\n  \
             URL:           {webhook_url}\n  Secret:        {secret}\n  \
             Content type:  application/json\n  Events:        {events}"
        ))?;
        match deploy_key {
            Some(key) => {
                context.stdout(format!("Add this deploy key, without write access:\n  {key}"))?
            }
            None => context.stderr(
                "If the repository is private, disconnect, and connect its SSH URL instead.",
            )?,
        }
    }
    let push = if watch_paths.is_empty() { "push" } else { "push that changes a watched file" };
    context.stderr(format!(
        "Each {push} deploys the branch. To deploy it now: flynn -a {app} forge deploy"
    ))
}

fn show(link: &ForgeLink, context: &mut Context<'_>) -> Result<()> {
    let access = match link.access {
        ForgeAccess::Manual => "none, so commits get no status",
        ForgeAccess::Token => "access token",
        ForgeAccess::GitHubApp => "GitHub App",
    };
    let previews = if link.preview_limit == 0 {
        "off".to_owned()
    } else {
        format!("up to {}", link.preview_limit)
    };
    let watched = (!link.watch_paths.is_empty()).then(|| link.watch_paths.join(" "));
    for (label, value) in [
        ("Repository:", Some(&format!("{} ({})", link.url, link.kind.title()))),
        ("Branch:", Some(&link.branch)),
        ("Watch paths:", watched.as_ref()),
        ("Credential:", Some(&access.to_owned())),
        ("Previews:", Some(&previews)),
        ("Deploys as:", Some(&link.connected_by)),
        ("Webhook:", link.webhook_url.as_ref()),
        ("Last error:", link.last_error.as_ref()),
    ] {
        if let Some(value) = value {
            context.stdout(format!("{label:<12} {}", printable_line(value)))?;
        }
    }
    if link.deliveries.is_empty() {
        return Ok(());
    }
    let mut table = Table::with_header(&["RECEIVED", "EVENT", "OUTCOME", "DETAIL"]);
    for delivery in &link.deliveries {
        let received = age(delivery.received_at);
        table.row([
            received,
            delivery.event.clone(),
            delivery.outcome.to_string(),
            delivery.detail.clone(),
        ]);
    }
    context.print(&format!("\n{}", table.render()))
}

async fn github_apps(
    team: &str,
    remove: Option<&str>,
    json: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let controller = context.controller()?;
    let failed = |error: ClientError| match error.api() {
        None if error.is_not_found() => {
            Error::msg(format!("team {team:?} not found")).hint("`flynn team` lists your teams")
        }
        Some(_) | None => Error::from(error),
    };
    if let Some(id) = remove {
        controller.remove_github_app(team, id).await.map_err(failed)?;
        return context.stderr(
            "Removed the GitHub App from Flynn. Delete it in GitHub's developer settings too.",
        );
    }
    let apps = controller.github_apps(team).await.map_err(failed)?;
    context.list(json, apps, ["ID", "NAME", "CHOOSE REPOSITORIES AT"], |app| {
        [app.id, app.name, app.install_url]
    })
}

fn warn(warnings: &[String], context: &mut Context<'_>) -> Result<()> {
    context.warn(warnings.iter().map(|warning| printable_line(warning)))
}
