//! Fencing tokens of schedulers. Each leading scheduler gets a new token and sends it with every record of a
//! job; records with an older token are refused. So a scheduler that was paused and is no longer the leader changes
//! nothing when it wakes. On the wire a token is called a scheduler turn.

use controller_api::{SCHEDULER_TURN, SchedulerTurn};
use http::HeaderMap;
use kit_http::{ApiError, Json};

use crate::error::{Error, Result};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `POST /scheduler-turns`: issues the next token.
pub(crate) async fn begin(controller: Controller) -> Result<Json<SchedulerTurn>> {
    let turn = store::jobs::next_fencing_token(&controller.client().await?).await?;
    Ok(Json(SchedulerTurn { turn }))
}

/// Refuses a record with an older token. The row stays locked until the transaction ends, so that the next token
/// is issued after it.
pub(crate) async fn check(change: &Change<'_>, headers: &HeaderMap) -> Result<()> {
    let Some(value) = headers.get(SCHEDULER_TURN) else { return Ok(()) };
    let turn: Option<i64> = value.to_str().ok().and_then(|text| text.parse().ok());
    let turn = turn.ok_or_else(|| Error::field(SCHEDULER_TURN, "must be a number"))?;
    let latest = store::jobs::lock_fencing_token(change).await?;
    if turn == latest {
        return Ok(());
    }
    let text = format!("the scheduler's fencing token {turn} is outdated: the latest is {latest}");
    Err(ApiError::precondition_failed(text).into())
}
