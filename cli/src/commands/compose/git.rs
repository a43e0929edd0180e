//! Deploys a project from git. A private app with the project's name has the repository, and its builds run `up`.

use controller_api::{App, ComposeLink, ComposeSource, GitSource, NewBuild};

use crate::compose::apply::RunArgs;
use crate::compose::normal_name;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::deploy::build;
use crate::error::{Error, Result};

/// `flynn compose link`
pub(super) async fn link(
    name: &str,
    options: ComposeSource,
    remote: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let cluster = context.target()?.cluster;
    link_app(&context.connect(&cluster)?, name, options).await?;
    context.stderr(format!("The app {name} now deploys the project {name}."))?;
    let (git, url) = (context.environment.git(), format!("{}/{name}.git", cluster.git_url));
    if !remote.is_empty() && !cluster.git_url.is_empty() && git.in_repository() {
        if git.remote_url(remote).is_some_and(|existing| existing != url) {
            context.stderr(format!(
                "warning: the git remote {remote} points elsewhere: replace it with `flynn -a {name} remote add {remote}`"
            ))?;
        } else {
            git.set_remote(remote, &url)?;
            context.stderr(format!("To deploy, run `git push {remote} main`."))?;
        }
    }
    print_next_steps(name, context)
}

/// `flynn compose up --git`
pub(super) async fn up(
    name: Option<String>,
    options: ComposeSource,
    url: &str,
    run: &RunArgs,
    context: &mut Context<'_>,
) -> Result<()> {
    let url = if url == "-" { context.read_text("-")? } else { url.to_owned() };
    let name = name.map_or_else(|| normal_name(repository_name(&url)), Ok)?;
    let question =
        format!("Deploy the project {name} from the repository, without reviewing its plan?");
    run.confirm(&question, context)?;
    let controller = context.controller()?;
    let is_new = link_app(&controller, &name, options).await?;
    if is_new {
        print_next_steps(&name, context)?;
    }
    let request = NewBuild { git: Some(GitSource::parse(&url)), ..NewBuild::default() };
    let queued = controller.create_build(&name, &request).await.map_err(build::failed)?;
    if run.detach {
        return context.stdout(queued.number);
    }
    context.stderr(format!(
        "Queued build {0}. It continues without this terminal; `flynn -a {name} build {0}` follows it.",
        queued.number
    ))?;
    build::follow(&controller, &queued, context).await
}

fn print_next_steps(name: &str, context: &mut Context<'_>) -> Result<()> {
    context.stderr(format!(
        "To set variables for interpolation, run `flynn -a {name} env set NAME=VALUE`.\n\
         To deploy each push to GitHub, GitLab or Gitea, run `flynn -a {name} forge connect URL`."
    ))
}

/// Creates the project's app if necessary, and stores the options that are given. Returns whether the app is new.
async fn link_app(controller: &Controller, name: &str, options: ComposeSource) -> Result<bool> {
    if options.project_directory.is_some() {
        return Err(Error::msg("--project-directory is not supported for a repository")
            .hint("write the paths in the compose files relative to the first one"));
    }
    let existing = optional(controller.app(name).await)?;
    let is_new = existing.is_none();
    let app = match existing {
        Some(app) if !options.team.is_empty() && app.team_name() != options.team => {
            return Err(Error::msg(format!(
                "the app {name} belongs to the team {}",
                app.team_name()
            ))
            .hint("choose another project name with -p"));
        }
        Some(app) => app,
        None => {
            let app = App { team: options.team, private: true, ..App::named(name) };
            controller.create_app(&app).await?
        }
    };
    let stored = app.compose_link().unwrap_or_default();
    let link = ComposeLink {
        project: name.to_owned(),
        compose_files: given_or(options.compose_files, stored.compose_files),
        env_files: given_or(options.env_files, stored.env_files),
        profiles: given_or(options.profiles, stored.profiles),
        managed: given_or(options.managed, stored.managed),
        domains: given_or(options.domains, stored.domains),
    };
    // Changing the link requires a higher role than deploying.
    if app.compose_link().as_ref() != Some(&link) {
        controller.link_compose(name, &link).await?;
    }
    Ok(is_new)
}

fn given_or<T: Default + PartialEq>(given: T, stored: T) -> T {
    if given == T::default() { stored } else { given }
}

/// The last part of the URL's path, or nothing if it has no path.
pub fn repository_name(url: &str) -> &str {
    let url = url.trim().split(['#', '?']).next().unwrap_or_default().trim_end_matches('/');
    let last = url.rsplit(['/', ':']).next().filter(|last| !last.contains('@'));
    last.unwrap_or_default().trim_end_matches(".git")
}
