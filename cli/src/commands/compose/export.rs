//! `flynn compose export`: a project's definition and the archives of its apps as one file.

use std::fs::File;
use std::path::PathBuf;

use controller_api::export::{self as format, Project};
use controller_api::{ComposeServiceKind, MAX_COMPOSE_REQUEST};

use crate::archive::{Parts, export, volumes};
use crate::compose::found;
use crate::context::Context;
use crate::error::{Error, Result};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Output file (default: standard output)
    #[arg(short, long, value_name = "file")]
    output: Option<PathBuf>,
    #[arg(short, long)]
    quiet: bool,
    /// Exclude the files of the project's volumes
    #[arg(long)]
    no_volumes: bool,
}

pub(super) async fn run(name: &str, args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let project = found(name, controller.compose_project(name).await)?;
    if project.operation.is_some_and(|operation| operation.finished_at.is_none()) {
        return Err(Error::msg(format!("cannot export {name} while an operation changes it"))
            .hint(format!("wait for it with `flynn compose -p {name} wait`")));
    }
    let definition = controller.compose_definition(name).await?;
    if definition.data.to_string().len() > MAX_COMPOSE_REQUEST {
        context.stderr(
            "warning: the project's variables and files exceed the limit of an import: put large files into images",
        )?;
    }
    let mut services = project.services;
    // A managed database belongs to its own service, not to the first one that uses it.
    services.sort_by_key(|service| service.kind != ComposeServiceKind::Database);
    let (mut apps, mut databases) = (Vec::new(), Vec::new());
    for service in &services {
        if !args.quiet {
            context.stderr(format!("Exporting {}", service.app))?;
        }
        let app = export::collect(&controller, &service.app, &mut databases, args.quiet, context);
        apps.push(Box::pin(app).await?);
    }
    let mut missing = Vec::new();
    if !args.no_volumes {
        let mut all = Vec::from_iter(apps.iter_mut().map(|(app, parts)| (&*app, parts)));
        missing = volumes::export(&controller, &mut all, args.quiet, context).await?;
    }
    let mut all = Parts::new()?;
    let services = services.into_iter().map(|service| service.name).collect();
    all.add_json(format::PROJECT, &Project { name: name.to_owned(), services, definition })?;
    for (index, (app, parts)) in apps.into_iter().enumerate() {
        File::create(all.add(&Project::member(index)))
            .and_then(|mut file| parts.write(&app.name, &mut file))
            .map_err(Error::io(format!("cannot write the archive of {}", app.name)))?;
    }
    export::write(&all, name, args.output, context)?;
    export::check_volumes(&missing, "project")
}
