//! Plans a change to a project, has it confirmed, and follows its operation.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use compose_client::{Project, render_plan, render_refusals, render_urls};
use controller_api::{
    ComposeAction, ComposeChangeKind, ComposeOperation, ComposePlan, ComposeRequest,
    ComposeSelection, ComposeStep, Risk,
};

use super::found;
use crate::connection::Controller;
use crate::context::Context;
use crate::deploy::progress::Screen;
use crate::error::{Error, Result};
use crate::render::time;

#[derive(Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Skip all prompts; required without a terminal
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Return as soon as the operation has started
    #[arg(short, long)]
    pub(crate) detach: bool,
}

/// What an operation does only if it is told to. `--yes` implies none of it.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ConsentArgs {
    /// Replace values that were set by hand, and files that a job has changed
    #[arg(long)]
    overwrite: bool,
    /// Let services lose or replace a volume or database, and delete files from writable directories
    #[arg(long)]
    allow_detach: bool,
    /// Accept this risk for the services that need it
    #[arg(long, value_name = "risk", value_parser = risk_parser())]
    accept: Vec<Risk>,
}

fn risk_parser() -> impl TypedValueParser<Value = Risk> {
    let names = ComposeRequest::RISKS.map(Risk::as_str);
    PossibleValuesParser::new(names).try_map(|name| name.parse::<Risk>())
}

impl RunArgs {
    /// Fails unless the user agrees.
    pub(crate) fn confirm(&self, question: &str, context: &mut Context<'_>) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        if !context.environment.reads_from_terminal {
            return Err(Error::msg("confirmation required, but stdin is not a terminal")
                .hint("pass -y/--yes"));
        }
        if context.confirm(question)? { Ok(()) } else { Err(Error::msg("nothing was changed")) }
    }
}

/// Which of the plan's deletable services the request names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deletion {
    Nothing,
    /// Docker's `--remove-orphans` keeps volumes, and scripts pass it routinely.
    WithoutData,
    All,
}

/// A request for a project, before it is planned.
pub(crate) struct Change {
    name: String,
    pub(crate) request: ComposeRequest,
    deletion: Deletion,
    contexts: Option<Project>,
    always_follows: bool,
}

impl Change {
    pub(crate) fn new(name: String, request: ComposeRequest, deletion: Deletion) -> Self {
        Self { name, request, deletion, contexts: None, always_follows: false }
    }

    /// Follows the operation even with `--detach`, which for `up` only decides when the operation finishes.
    pub(crate) fn always_follow(self) -> Self {
        Self { always_follows: true, ..self }
    }

    pub(crate) fn with_consent(mut self, consent: &ConsentArgs) -> Self {
        self.request.overwrite = consent.overwrite;
        self.request.allow_detach = consent.allow_detach;
        self.request.accept.extend(&consent.accept);
        self
    }

    pub(crate) fn with_contexts(self, project: Project) -> Self {
        Self { contexts: Some(project), ..self }
    }

    pub(crate) fn select(mut self, selection: Option<ComposeSelection>) -> Self {
        self.request.selection = selection;
        self
    }

    /// For a request that needs no confirmation. It prints only to stderr, and returns the plan and the steps.
    pub(crate) async fn apply_quietly(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(ComposePlan, Vec<ComposeStep>)> {
        let controller = context.controller()?;
        let plan = self.plan(&controller).await?;
        check(&plan)?;
        if !plan.has_changes() {
            return Ok((plan, Vec::new()));
        }
        if let Some(project) = &self.contexts {
            project.upload(&controller, &plan, &mut &Screen::new(context)).await?;
        }
        let request = ComposeRequest { digest: Some(plan.digest.clone()), ..self.request.clone() };
        let operation = controller.start_compose(&self.name, &request).await?;
        let operation = crate::operation::follow(&controller, operation, None, context).await?;
        operation.error.map_or(Ok((plan, operation.steps)), |error| Err(Error::msg(error)))
    }

    /// Prints the plan, and fails if it has refusals.
    pub(crate) async fn show(mut self, json: bool, context: &mut Context<'_>) -> Result<()> {
        let plan = self.plan(&context.controller()?).await?;
        if json {
            context.json(&plan)?;
            return check(&plan);
        }
        print(&plan, context)
    }

    pub(crate) async fn apply(mut self, run: &RunArgs, context: &mut Context<'_>) -> Result<()> {
        let controller = context.controller()?;
        let mut plan = self.plan(&controller).await?;
        let is_asked = !run.yes && context.environment.reads_from_terminal;
        if is_asked && self.request.accept_risks(&plan) {
            plan = self.plan(&controller).await?;
        }
        check(&plan)?;
        if is_asked && self.offer(&plan, context)? {
            plan = self.plan(&controller).await?;
        }
        print(&plan, context)?;
        if !self.request.delete.is_empty() {
            run.confirm("Delete these services with their data?", context)?;
        } else if !plan.detached.is_empty() {
            run.confirm("Apply these changes, and detach this data?", context)?;
        } else if !plan.consents.is_empty() {
            run.confirm("Apply these changes, and accept this risk?", context)?;
        } else if plan.has_changes() {
            run.confirm("Apply these changes?", context)?;
        }
        if let Some(project) = &self.contexts {
            project.upload(&controller, &plan, &mut &Screen::new(context)).await?;
        }
        self.request.digest = Some(plan.digest);
        let operation = controller.start_compose(&self.name, &self.request).await?;
        let (name, id) = (&self.name, operation.id.clone());
        if run.detach && !self.always_follows {
            context.stderr(format!("To follow it, run `flynn compose -p {name} wait`."))?;
            return context.stdout(id);
        }
        crate::operation::announce(context)?;
        // With `--detach`, a script gets the operation's ID as the last line.
        if run.detach && !context.is_terminal() {
            context.stdout(&id)?;
            return await_success(&controller, operation, context).await.map(drop);
        }
        follow(&controller, operation, context).await?;
        match self.request.action {
            ComposeAction::Down if self.deletion == Deletion::All => {
                context.stderr(format!("Deleted {name}."))?;
                // The project is deleted, so a failure here must not fail the command.
                let kept = controller.deleted_compose_projects().await.unwrap_or_default();
                kept.iter().filter(|it| it.id == id).try_for_each(|it| {
                    context.stderr(format!(
                        "You can restore it until {}: flynn compose -p {name} restore",
                        time(it.kept_until)
                    ))
                })
            }
            ComposeAction::Down if self.request.selection.is_some() => Ok(()),
            ComposeAction::Down => context.stderr(format!("Stopped {name}. Its data is kept.")),
            ComposeAction::Up | ComposeAction::Rollback => Ok(()),
        }
    }

    async fn plan(&mut self, controller: &Controller) -> Result<ComposePlan> {
        let plan = found(&self.name, controller.plan_compose(&self.name, &self.request).await)?;
        if self.deletion == Deletion::Nothing || plan.deletable.is_empty() {
            return Ok(plan);
        }
        let deleted = plan
            .deletable
            .into_iter()
            .filter(|it| self.deletion == Deletion::All || it.data.is_empty());
        self.request.delete = deleted.map(|it| it.service).collect();
        Ok(controller.plan_compose(&self.name, &self.request).await?)
    }

    /// Offers managed databases for new services, which have no data yet. Returns whether any was accepted.
    fn offer(&mut self, plan: &ComposePlan, context: &mut Context<'_>) -> Result<bool> {
        let Some(source) = &mut self.request.source else { return Ok(false) };
        let before = source.managed.len();
        for offer in &plan.offers {
            let (service, provider) = (&offer.service, &offer.provider);
            let change = plan.services.iter().find(|change| change.service == *service);
            let is_new = change.is_some_and(|change| change.kind == ComposeChangeKind::Create);
            if !is_new || source.managed.contains(service) {
                continue;
            }
            // They say how the managed database differs from the image.
            for note in plan.notes.iter().filter(|note| note.service == *service) {
                context.stdout(format!("note: {note}"))?;
            }
            let question =
                format!("Replace the service {service} with a managed {provider} database?");
            if context.confirm(&question)? {
                source.managed.insert(service.clone());
            }
        }
        Ok(source.managed.len() > before)
    }
}

fn print(plan: &ComposePlan, context: &mut Context<'_>) -> Result<()> {
    check(plan)?;
    render_plan(plan).iter().try_for_each(|line| context.stdout(line))
}

fn check(plan: &ComposePlan) -> Result<()> {
    render_refusals(plan).map_or(Ok(()), |text| Err(Error::msg(text)))
}

/// Prints an operation's progress, and then the project's URLs. Fails unless it succeeds.
pub(crate) async fn follow(
    controller: &Controller,
    operation: ComposeOperation,
    context: &mut Context<'_>,
) -> Result<()> {
    let operation = await_success(controller, operation, context).await?;
    if operation.action == ComposeAction::Down {
        return Ok(());
    }
    print_urls(controller, &operation.project, context).await
}

pub(crate) async fn print_urls(
    controller: &Controller,
    project: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    let project = controller.compose_project(project).await?;
    render_urls(&project).iter().try_for_each(|line| context.stdout(line))
}

async fn await_success(
    controller: &Controller,
    operation: ComposeOperation,
    context: &mut Context<'_>,
) -> Result<ComposeOperation> {
    let command = format!("flynn compose -p {}", operation.project);
    let operation = crate::operation::follow(controller, operation, None, context).await?;
    if let Some(error) = operation.error {
        return Err(Error::msg(error).hint(format!(
            "finished steps remain: see `{command} ps` and `{command} logs`, then repeat the command or roll back"
        )));
    }
    if let Some(revision) = operation.revision {
        context.stderr(format!("{} is at revision {revision}.", operation.project))?;
    }
    Ok(operation)
}
