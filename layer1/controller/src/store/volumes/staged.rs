//! Volumes that a restore fills before an app gets them. They are recorded like removed ones without an app, so the
//! scheduler destroys those that no restore completes.

use controller_api::Volume;
use kit_ids::{AppId, HostId, ReleaseId, VolumeId};

use super::{COLUMNS, KEPT_DAYS, from_row};
use crate::error::Result;
use crate::store::change::Change;
use crate::store::{execute, first, rows};

pub(crate) async fn insert(change: &Change<'_>, id: &VolumeId, host: &HostId) -> Result<()> {
    let query = "INSERT INTO volumes (id, host_id, type, state, decommissioned_at, kept_until) \
         VALUES ($1::text::uuid, $2, 'data', 'pending', now(), now() + make_interval(days => $3))";
    execute(change.tx(), query, params! { id.as_str(), host.as_str(), KEPT_DAYS }).await
}

/// The delay lets a host finish an upload that it has received in full.
pub(crate) async fn abandon(change: &Change<'_>, id: &VolumeId) -> Result<()> {
    let query = "UPDATE volumes SET kept_until = least(kept_until, now() + interval '10 minutes') \
         WHERE id = $1::text::uuid AND app_id IS NULL";
    execute(change.tx(), query, &[&id.as_str()]).await
}

/// Gives a staged or removed volume to an app in the place of `like`, as the one that was used last. `None` if it has expired.
pub(crate) async fn assign(
    change: &Change<'_>,
    id: &VolumeId,
    (app, release): (&AppId, Option<&ReleaseId>),
    like: &Volume,
) -> Result<Option<Volume>> {
    let query = format!(
        "UPDATE volumes SET app_id = $2::text::uuid, release_id = $3::text::uuid, name = $4, job_type = $5, \
           path = $6, state = 'created', decommissioned_at = NULL, kept_until = NULL, updated_at = clock_timestamp() \
         WHERE id = $1::text::uuid AND state <> 'destroyed' AND kept_until > now() RETURNING {COLUMNS}"
    );
    let values = params! {
        id.as_str(), app.as_str(), rows::text_of(release), like.name, like.job_type, like.path,
    };
    first(change.tx(), &query, values, from_row).await
}
