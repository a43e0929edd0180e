//! `flynn maintenance`: shows and switches an app's maintenance mode.

use controller_api::{AppMaintenance, MAX_MAINTENANCE_PAGE, MaintenanceUpdate};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::requests::confirmed;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Show or switch maintenance mode, in which all HTTP routes of the app respond with status 503
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Turn maintenance mode on; the app's jobs keep running
    On {
        /// HTML file to show, up to 64 KiB; `-` for stdin. It is kept for the next time
        #[arg(long, value_name = "file", conflicts_with = "default_page")]
        page: Option<String>,
        /// Delete the app's page and show the default one
        #[arg(long)]
        default_page: bool,
    },
    /// Turn maintenance mode off
    Off,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let update = match args.action {
        None => {
            let state = controller.maintenance(&app).await?;
            return if args.json { context.json(&state) } else { context.stdout(shown(&state)) };
        }
        Some(Action::On { page, default_page }) => {
            let page = page.map(|file| read_page(&file, context)).transpose()?;
            MaintenanceUpdate { enabled: true, page: page.or(default_page.then(String::new)) }
        }
        Some(Action::Off) => MaintenanceUpdate { enabled: false, page: None },
    };
    let state = controller.set_maintenance(&app, &update).await?;
    let page = match (state.enabled, &state.page) {
        (true, Some(_)) => ", with its own page",
        (true, None) => ", with the default page",
        (false, _) => "",
    };
    confirmed(&format!("maintenance mode is {}", shown(&state)), &state.unconfirmed)?;
    context.stderr(format!("Maintenance mode is {} for {app}{page}.", shown(&state)))
}

fn shown(state: &AppMaintenance) -> &'static str {
    if state.enabled { "on" } else { "off" }
}

fn read_page(file: &str, context: &mut Context<'_>) -> Result<String> {
    let page = context.read_text(file)?;
    if page.trim().is_empty() || page.contains('\0') {
        return Err(Error::msg(format!("invalid page {file}: expected HTML text"))
            .hint("use --default-page for the default page"));
    }
    if page.len() > MAX_MAINTENANCE_PAGE {
        let (size, limit) = (page.len().div_ceil(1024), MAX_MAINTENANCE_PAGE / 1024);
        return Err(Error::msg(format!("{file} has {size} KiB; the limit is {limit} KiB"))
            .hint("load images and fonts from another domain"));
    }
    Ok(page)
}
