//! Applies a change of the variable `PORT` to an image's HTTP port, without a new build.

use controller_api::{App, Release};
use kit_pg::GenericClient;
use registry_api::{main_type, stated_port};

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
    let is_http = ports(base)
        .is_some_and(|ports| ports.first().is_some_and(|port| !port.is_additional(app, main)));
    let is_same = base.artifacts == release.artifacts && ports(base) == ports(release);
    let is_image = !app.is_system() && !release.is_slug();
    if !(is_image && is_http && is_same) || stated_port(base) == stated_port(release) {
        return Ok(());
    }
    if let Some(id) = release.artifacts.last().filter(|_| stated_port(release).is_none()) {
        let image = store::artifacts::find(db, id).await?;
        registry_api::reset_port(release, &image);
    }
    registry_api::apply_port(release);
    Ok(())
}

/// The warning for a new `PORT` that has no effect.
pub(crate) fn warning(base: &Release, release: &Release) -> Option<String> {
    let text = stated_port(release).filter(|text| stated_port(base) != Some(text))?;
    if release.is_slug() {
        return Some("PORT has no effect with buildpacks: Flynn sets it for each job".to_owned());
    }
    let is_number = text.parse::<std::num::NonZeroU16>().is_ok();
    (!is_number).then(|| "PORT is not a number from 1 to 65535, so the port stays".to_owned())
}
