//! Keeps a database server without data from becoming the primary while a volume has the data.

use appliance_api::driver::Status;
use controller_api::{JobUuid, Volume, VolumeState};
use kit_http::ApiError;

use super::servers::{Chain, Server};
use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;

/// Whether the server has never received the data.
pub(super) fn is_empty(status: &Status) -> bool {
    status.database.has_data == Some(false)
}

/// Fails unless an operator has decommissioned the volumes of all other servers of the chain.
pub(super) async fn check_no_data_exists(
    controller: &Controller,
    service: &str,
    chain: &Chain,
    empty: &Server,
) -> Result<()> {
    let refuse = |why: &str| {
        let host = empty.host();
        let message =
            format!("the server on {host} has no data, so the database would be empty: {why}");
        Error::Api(ApiError::conflict(message))
    };
    let volumes = async {
        let client = controller.client().await?;
        let app = store::apps::find_id(&client, service).await?;
        store::volumes::of_app(&client, &app).await
    };
    let Ok(volumes) = volumes.await else {
        return Err(refuse(
            "its volumes cannot be checked while the platform's PostgreSQL database is unavailable. Start a host \
             that has the data, or restore a cluster backup",
        ));
    };
    let members = chain.servers.iter().filter(|one| one.role != "unassigned" && one.id != empty.id);
    let hosts: Vec<_> = members.map(Server::host).collect();
    let own = empty.job().and_then(|job| JobUuid::try_from(&job).ok());
    let with_data =
        volumes.iter().filter(|volume| is_kept(volume) && (own.is_none() || volume.job != own));
    let with_data = with_data.filter_map(|volume| {
        let host =
            volume.host_id.as_ref().filter(|host| hosts.iter().any(|it| it == host.as_str()))?;
        Some(format!("{} on {host}", volume.id.as_ref()?))
    });
    let with_data: Vec<_> = with_data.collect();
    if with_data.is_empty() {
        return Ok(());
    }
    Err(refuse(&format!(
        "the data is in volume {}. Start that host. If the data is lost for good, run \
         `flynn -a {service} volume decommission VOLUME` and try again",
        with_data.join(" and ")
    )))
}

fn is_kept(volume: &Volume) -> bool {
    !volume.delete_on_stop
        && volume.decommissioned_at.is_none()
        && volume.state != Some(VolumeState::Destroyed)
}
