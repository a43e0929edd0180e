//! `flynn open`: opens an app's URL in the browser, or prints it.

use controller_api::RouteSummary;

use crate::app::web_url;
use crate::browser::print_and_open;
use crate::connection::connect;
use crate::context::Context;
use crate::error::{Error, Result};

/// Open the app in a browser
///
/// The URL is always printed. The browser is the program in BROWSER, or else the desktop's default.
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Path below the app's URL, such as /admin
    path: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let target = context.target()?;
    let controller = connect(&target.cluster)?;
    // It may be given by its ID.
    let app = controller.app(&target.app?).await?.name;
    let routes = controller.app_routes(&app).await?;
    let named = routes.iter().filter(|route| !route.domain.starts_with('*'));
    let mut routes: Vec<_> = named.rev().map(RouteSummary::from).collect();
    // The default domain, then the oldest, so that a new route does not change the result.
    let host =
        target.cluster.git_host().and_then(|host| host.split(':').next()?.strip_prefix("git."));
    let default = host.map(|domain| format!("{app}.{domain}"));
    routes.sort_by_key(|route| Some(&route.domain) != default.as_ref());
    let base = web_url(&target.cluster, &routes).ok_or_else(|| {
        Error::msg(format!("{app} has no domain to open"))
            .hint(format!("add one with `flynn -a {app} route add DOMAIN`"))
    })?;
    let url = format!("{base}/{}", encode(args.path.unwrap_or_default().trim_start_matches('/')));
    print_and_open(&url, context).await
}

/// Escapes what a URL cannot contain. A query, a fragment and existing escapes are kept.
fn encode(path: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    path.bytes().map(escape).collect()
}
