//! `flynn template`: lists and deploys ready-made compose projects.

mod catalog;

use std::collections::BTreeMap;

use controller_api::{ComposeRequest, ComposeSource, Template};
use kit_terminal::Table;

use self::catalog::Catalog;
use crate::compose::apply::{Change, RunArgs};
use crate::compose::{PlacementArgs, UpdateArgs, found, normal_name};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::variables::key_value;

/// Deploy ready-made apps from templates
///
/// A deployed template is a compose project: `flynn compose -p PROJECT` manages it.
#[derive(Debug, clap::Parser)]
pub(crate) enum Args {
    /// List templates
    List {
        /// List only templates whose name or description contains this text
        #[arg(value_name = "text")]
        text: Option<String>,
        #[command(flatten)]
        catalog: CatalogArg,
        #[arg(long)]
        json: bool,
    },
    /// Show a template with its files
    Show {
        /// Name of the template
        #[arg(value_name = "template")]
        name: String,
        #[command(flatten)]
        catalog: CatalogArg,
        #[arg(long)]
        json: bool,
    },
    /// Deploy a template, or update its project and keep the generated passwords
    Deploy(DeployArgs),
    /// Show the variables of a deployed template, with its generated passwords
    Variables {
        /// Name of the project
        #[arg(value_name = "project")]
        project: String,
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct CatalogArg {
    /// URL or directory of a catalog in Dokploy's format (default: the cluster's built-in templates)
    #[arg(long, value_name = "catalog")]
    catalog: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeployArgs {
    /// Name of the template
    #[arg(value_name = "template")]
    name: String,
    #[command(flatten)]
    catalog: CatalogArg,
    /// Name of the project (default: the template's name)
    #[arg(short, long = "project", alias = "project-name", value_name = "project")]
    project_name: Option<String>,
    /// Replace a variable, also in later deployments. Without a value, that of the shell variable is
    /// used
    #[arg(long = "set", value_name = "name[=value]")]
    variables: Vec<String>,
    /// Use this domain instead of the app's default domain
    #[arg(long, value_name = "domain")]
    domain: Option<String>,
    #[command(flatten)]
    placement: PlacementArgs,
    #[command(flatten)]
    update: UpdateArgs,
    /// Run the database of a new project as a container, instead of a managed database
    #[arg(long, conflicts_with = "managed")]
    no_managed: bool,
    /// Only show the plan
    #[arg(long, conflicts_with_all = ["yes", "detach"])]
    dry_run: bool,
    #[command(flatten)]
    run: RunArgs,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args {
        Args::List { text, catalog, json } => {
            let mut templates = Catalog::open(catalog.catalog.as_deref(), context)?.list().await?;
            let text = text.unwrap_or_default().to_lowercase();
            templates.retain(|it| {
                format!("{} {}", it.name, it.description).to_lowercase().contains(&text)
            });
            context.list(json, templates, ["NAME", "VERSION", "DESCRIPTION"], |it| {
                [it.name, format!("{:.20}", it.version), format!("{:.80}", it.description)]
            })
        }
        Args::Show { name, catalog, json } => {
            let template = Catalog::open(catalog.catalog.as_deref(), context)?.get(&name).await?;
            if json { context.json(&template) } else { show(&template, context) }
        }
        Args::Deploy(args) => deploy(args, context).await,
        Args::Variables { project, json } => {
            let (controller, project) = (context.controller()?, normal_name(&project)?);
            let variables = controller.template_variables(&project).await;
            let variables = found(&project, variables)?;
            if json {
                return context.json(&variables);
            }
            if variables.is_empty() {
                return context.stderr(format!("{project} has no template variables."));
            }
            let lines = variables.iter().map(|(name, value)| format!("{name}={value}\n"));
            context.print_values(&lines.collect::<String>())
        }
    }
}

fn show(template: &Template, context: &mut Context<'_>) -> Result<()> {
    let Template { name, version, description, website, login, files, .. } = template;
    let mut table = Table::new();
    let labels = ["Name:", "Version:", "Description:", "Website:", "Login:"];
    for (label, value) in labels.into_iter().zip([name, version, description, website, login]) {
        if !value.is_empty() {
            table.row([label, value]);
        }
    }
    context.table(&table)?;
    for (name, file) in files {
        let text = kit_text::decode_lossy(&file.data).replace("\r\n", "\n");
        context.stdout(format!("\n# {name}\n{}", text.trim_end()))?;
    }
    Ok(())
}

/// The request has only the template's own files and the variables that the user names.
async fn deploy(args: DeployArgs, context: &mut Context<'_>) -> Result<()> {
    let mut variables = BTreeMap::new();
    for text in &args.variables {
        let from_shell = || Some((text.clone(), context.environment.variables.get(text)?.clone()));
        let (name, value) = key_value(text).or_else(from_shell).ok_or_else(|| {
            Error::msg(format!("--set {text} has no value, and the shell has no such variable"))
                .hint("use --set NAME=VALUE")
        })?;
        variables.insert(name, value);
    }
    variables.extend(args.domain.map(|domain| (compose_template::DOMAIN_OVERRIDE.into(), domain)));
    let template = Catalog::open(args.catalog.catalog.as_deref(), context)?.get(&args.name).await?;
    if let Some(notice) = template.age_notice().filter(|_| !variables.contains_key("version")) {
        context.stderr(format!("{notice} To choose another, use --set version=TAG."))?;
    }
    let project = normal_name(args.project_name.as_ref().unwrap_or(&args.name))?;
    let pull = args.update.pulls();
    let mut source =
        template.source(ComposeSource { variables, pull, ..args.placement.into_source() });
    if !args.no_managed && !template.managed.is_empty() {
        let controller = context.controller()?;
        controller.accept_template_offers(&project, &template, &mut source).await?;
    }
    let change = Change::new(project.clone(), ComposeRequest::up(source), args.update.deletion())
        .with_consent(&args.update.consent);
    if args.dry_run {
        return change.show(false, context).await;
    }
    change.apply(&args.run, context).await?;
    if !template.login.is_empty() {
        context.stderr(&template.login)?;
    }
    context.stderr(format!("To see generated passwords, run `flynn template variables {project}`."))
}
