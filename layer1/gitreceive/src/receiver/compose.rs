//! Deploys a project app's source as a compose project, with the requester's credential (docs/reference/compose.md).
//!
//! The controller runs the operation, and queues its services' builds. This process only uploads and waits.

use std::path::PathBuf;

use compose_client::{Directory, Output, Project};
use compose_file::ProjectPath;
use controller_api::{
    Client, ComposeLink, ComposePlan, ComposeRequest, ComposeSource, ConsentRequired, Risk,
    write_only,
};

use super::{Push, ReceiveError, Target};
use crate::source::Source;
use crate::terminal::Terminal;

/// How many operations of others are waited for.
const MAX_WAITS: usize = 10;

/// Prints lines below a title.
struct Indented<'a>(&'a mut Terminal);

impl Output for Indented<'_> {
    async fn line(&mut self, text: &str) {
        self.0.print_line(&format!("       {text}")).await;
    }
}

pub(super) async fn deploy(
    controller: &Client,
    (target, revision): (&Target, &str),
    source: Source,
    push: Option<Push<'_>>,
    terminal: &mut Terminal,
) -> Result<(), ReceiveError> {
    let invalid =
        || ReceiveError::Project("the app's link to its compose project is invalid".into());
    let link = target.app.compose_link().ok_or_else(invalid)?;
    let name = link.project.clone();
    terminal.print_line(&format!("-----> Deploying the compose project {name}")).await;
    let output = &mut Indented(terminal);
    let project = read(target, link, revision, source).await?;
    // It names no service to delete, so no data is deleted.
    let mut request = ComposeRequest::up(project.source.clone());
    let mut plan = plan_when_idle(controller, &name, &request, output).await?;
    if !plan.internal_apps().is_empty() && accepts_internet_access(controller, target).await? {
        request.accept.insert(Risk::InternetAccess);
        plan = plan_when_idle(controller, &name, &request, output).await?;
    }
    check(&plan, &request, target, output).await?;
    for line in compose_client::render_plan(&plan) {
        output.line(&line).await;
    }
    project.upload(controller, &plan, output).await?;
    if let Some(push) = push {
        push.repositories
            .store(push.staged, push.updates, None)
            .await
            .map_err(ReceiveError::Store)?;
    }
    let error = match controller.start_compose(&name, &request).await {
        Err(error) => Some(crate::outage::explain(&error)),
        Ok(operation) => compose_client::follow(controller, operation, output).await?.error,
    };
    if let Some(error) = error {
        if let Some(push) = push
            && let Err(error) = push.repositories.take_back(&target.id, push.updates).await
        {
            output.line(&format!("WARN: cannot revert the branch: {error}")).await;
        }
        return Err(ReceiveError::Project(error));
    }
    let deployed = controller.compose_project(&name).await;
    for line in deployed.iter().flat_map(compose_client::render_urls) {
        output.line(&line).await;
    }
    terminal.print_line("=====> Project deployed").await;
    Ok(())
}

/// Reads only the tree and the app's variables, and nothing of this process.
async fn read(
    target: &Target,
    link: ComposeLink,
    revision: &str,
    source: Source,
) -> Result<Project, ReceiveError> {
    let Source::Tree { directory, submodules, .. } = source else {
        return Err(ReceiveError::Project("a compose project needs a repository".to_owned()));
    };
    let base = link.compose_files.first().map(|file| ProjectPath::new(file).parent());
    let base = base.unwrap_or_default();
    let submodules = submodules.modules.iter().map(|module| PathBuf::from(&module.path)).collect();
    let directory =
        Directory::confined(directory)?.with_submodules(submodules).enter(base.as_str());
    let options = ComposeSource {
        team: target.app.team_name().to_owned(),
        compose_files: link.compose_files.iter().map(|path| relative(&base, path)).collect(),
        env_files: link.env_files.iter().map(|path| relative(&base, path)).collect(),
        profiles: link.profiles,
        managed: link.managed,
        domains: link.domains,
        origin: format!("{revision:.7}"),
        ..ComposeSource::default()
    };
    let env = target.release.as_ref().map(|release| release.env.clone()).unwrap_or_default();
    let reading = tokio::task::spawn_blocking(move || {
        compose_client::read(&directory, Some(&link.project), options, &|name| {
            env.get(name).cloned()
        })
    });
    let project = reading.await.map_err(|error| ReceiveError::Project(error.to_string()))??;
    // The services would get the placeholder in their commands and files, and the value itself would become readable.
    let mut used = project.source.variables.iter();
    if let Some((name, _)) = used.find(|(_, value)| write_only::has_placeholder(value)) {
        return Err(ReceiveError::Project(format!(
            "a compose project cannot use the write-only variable {name}: unset it, then set it without \
             --write-only, or set it on the service's app"
        )));
    }
    Ok(project)
}

/// A path in the repository, relative to the project directory `base`.
fn relative(base: &ProjectPath, path: &str) -> String {
    let path = ProjectPath::new(path);
    let base: Vec<_> = base.as_str().split('/').filter(|part| *part != ".").collect();
    let parts: Vec<_> = path.as_str().split('/').collect();
    let shared = base.iter().zip(&parts).take_while(|(ours, theirs)| ours == theirs).count();
    "../".repeat(base.len() - shared) + &parts[shared..].join("/")
}

/// Plans when no other operation of the project is running.
async fn plan_when_idle(
    controller: &Client,
    name: &str,
    request: &ComposeRequest,
    output: &mut Indented<'_>,
) -> Result<ComposePlan, compose_client::Error> {
    let mut plan = controller.plan_compose(name, request).await?;
    for _ in 0..MAX_WAITS {
        let Some(id) = &plan.running else { break };
        output.line("Waiting for another operation of the project to finish...").await;
        let mut other = controller.compose_operation(name, id).await?;
        while other.finished_at.is_none() {
            other = controller.await_compose_progress(&other).await?;
        }
        plan = controller.plan_compose(name, request).await?;
    }
    Ok(plan)
}

/// A new service has no app that could have this consent, so the project app's covers all services.
async fn accepts_internet_access(
    controller: &Client,
    target: &Target,
) -> Result<bool, ReceiveError> {
    let consents = controller.consents(target.id.as_str()).await.map_err(ReceiveError::App)?;
    Ok(consents.iter().any(|consent| consent.risk == Risk::InternetAccess))
}

async fn check(
    plan: &ComposePlan,
    request: &ComposeRequest,
    target: &Target,
    output: &mut Indented<'_>,
) -> Result<(), ReceiveError> {
    // A build's error is one short line, so the whole list goes to the output.
    if let Some(text) = compose_client::render_refusals(plan) {
        for line in text.lines() {
            output.line(line).await;
        }
        if let Some(consent) = plan.consents.iter().find(|consent| !request.accepts(consent.risk)) {
            return Err(consent_refusal(consent, target));
        }
        let (first, more) = (&plan.refusals[0], plan.refusals.len() - 1);
        let more = if more > 0 { format!(" (and {more} more)") } else { String::new() };
        return Err(ReceiveError::Project(format!("nothing was deployed: {first}{more}")));
    }
    // A pusher may have rights on other teams, which this app's admins must not borrow.
    if plan.team != target.app.team_name() {
        let text = format!("the project {} and its app are in different teams", plan.project);
        return Err(ReceiveError::Project(text));
    }
    Ok(())
}

fn consent_refusal(consent: &ConsentRequired, target: &Target) -> ReceiveError {
    let service_app = &consent.app;
    let (app, problem, fix) = if consent.risk == Risk::InternetAccess {
        let problem = "has only internal networks, but could reach the internet";
        (&target.app.name, problem, "Give it a network that is not internal")
    } else {
        (service_app, "would lose data", "Keep its volumes, databases and files in the project")
    };
    let required = ConsentRequired { app: app.clone(), ..consent.clone() };
    let problem = format!("nothing was deployed: {service_app} {problem}");
    ReceiveError::ProjectConsent(Box::new(required.failure(&problem, fix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_become_relative_to_the_project_directory() {
        for (base, path, expected) in [
            (".", "./a/compose.yaml", "a/compose.yaml"),
            ("a/b", "a/b/compose.yaml", "compose.yaml"),
            ("a/b", "a/c/.env", "../c/.env"),
            ("a/b", ".env", "../../.env"),
        ] {
            assert_eq!(relative(&ProjectPath::new(base), path), expected);
        }
    }
}
