//! Fencing tokens of schedulers. Each leading scheduler gets a new token and sends it with every record of a
//! job; records with an older token are refused. So a scheduler that was paused and has lost its lead changes
//! nothing when it wakes. On the wire a token is called a scheduler turn.

use axum::extract::State;
use controller_api::{SCHEDULER_TURN, SchedulerTurn};
use http::HeaderMap;
use kit_http::{ApiError, Json};

use crate::change::Change;
use crate::error::{Error, Result};
use crate::state::Controller;

/// `POST /scheduler-turns`: issues the next token.
pub(crate) async fn begin(State(controller): State<Controller>) -> Result<Json<SchedulerTurn>> {
    let client = controller.client().await?;
    // Waits for changes that hold the present token.
    let query = "UPDATE scheduler_turn SET turn = turn + 1 RETURNING turn";
    let turn = client.query_one(query, &[]).await?.try_get(0)?;
    Ok(Json(SchedulerTurn { turn }))
}

/// Refuses a record with an older token. The row stays locked until the change ends, so that the next token
/// is issued after it.
pub(crate) async fn check(change: &Change<'_>, headers: &HeaderMap) -> Result<()> {
    let Some(value) = headers.get(SCHEDULER_TURN) else { return Ok(()) };
    let turn: Option<i64> = value.to_str().ok().and_then(|text| text.parse().ok());
    let turn = turn.ok_or_else(|| Error::field(SCHEDULER_TURN, "must be a number"))?;
    let query = "SELECT turn FROM scheduler_turn FOR SHARE";
    let latest: i64 = change.tx().query_one(query, &[]).await?.try_get(0)?;
    if turn == latest {
        return Ok(());
    }
    let text = format!("the scheduler's fencing token {turn} is outdated: the latest is {latest}");
    Err(ApiError::precondition_failed(text).into())
}
