//! Applies a change of the variable `PORT` to the app's HTTP port, without a new build.

use controller_api::{App, Release, Variable};
use kit_pg::GenericClient;
use registry_api::{main_type, stated_port};

use super::edit::Edit;
use crate::error::Result;
use crate::store;

/// Moves the port if `release`, an edit of `base`, has another `PORT`. An edit that changes the image or the ports
/// itself is left alone.
pub(super) async fn follow(
    db: &impl GenericClient,
    app: &App,
    base: &Release,
    release: &mut Release,
) -> Result<()> {
    let main = main_type(&release.processes);
    let ports = |release: &Release| release.processes.get(main).map(|it| it.ports.clone());
    let is_same = base.artifacts == release.artifacts && ports(base) == ports(release);
    if !(has_http_port(app, base) && is_same) || stated_port(base) == stated_port(release) {
        return Ok(());
    }
    if stated_port(release).is_some() {
        registry_api::apply_port(release);
    } else if release.is_slug() {
        registry_api::reset_slug_port(base, release);
    } else if let Some(id) = release.artifacts.last() {
        let image = store::artifacts::find(db, id).await?;
        registry_api::reset_port(release, &image);
    }
    Ok(())
}

/// Applies a `PORT` that a request sets to the value it already has. The port may differ from it, and the request must
/// then not be taken for one that changes nothing.
pub(crate) fn reapply(edit: &mut Edit, named: &[Variable]) {
    let main = main_type(&edit.release.processes);
    let is_port = |variable: &Variable| {
        variable.name == "PORT" && ["", main].contains(&variable.process_type.as_str())
    };
    if named.iter().any(is_port)
        && has_http_port(&edit.app, &edit.base)
        && stated_port(&edit.base) == stated_port(&edit.release)
    {
        registry_api::apply_port(&mut edit.release);
    }
}

fn has_http_port(app: &App, release: &Release) -> bool {
    let main = main_type(&release.processes);
    let port = release.processes.get(main).and_then(|process| process.ports.first());
    !app.is_system() && port.is_some_and(|port| !port.is_additional(app, main))
}

/// The warning for a new `PORT` that is not a port number.
pub(crate) fn warning(base: &Release, release: &Release) -> Option<String> {
    let text = stated_port(release).filter(|text| stated_port(base) != Some(text))?;
    let is_number = text.parse::<std::num::NonZeroU16>().is_ok();
    (!is_number).then(|| "PORT is not a number from 1 to 65535, so the port stays".to_owned())
}
