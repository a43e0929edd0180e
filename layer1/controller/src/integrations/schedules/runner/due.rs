//! Records the due times that have passed.

use controller_api::Timestamp;
use kit_clock::Wall;
use timetable::Due;

use crate::apps::cron::settings;
use crate::error::Result;
use crate::store::change::Change;
use crate::store::runs::{self, Order};
use crate::store::schedules::{self, StoredSchedule};

pub(super) const UNAVAILABLE: &str = "the worker or its database was unavailable";

/// Advances one due schedule. Returns false if there is none.
pub(super) async fn record_next(client: &mut kit_pg::Client) -> Result<bool> {
    let change = Change::begin(client).await?;
    let Some(mut schedule) = schedules::lock_due(&change).await? else { return Ok(false) };
    let now = schedules::now(change.tx()).await?;
    let (orders, next) = plan(&schedule, now);
    for order in &orders {
        runs::insert(&change, order).await?;
    }
    // A schedule that this version cannot evaluate is reported again in an hour.
    schedule.next_at = Some(next.unwrap_or_else(|| settings::start_by(now)));
    schedules::update(&change, &schedule).await?;
    runs::trim(&change, &schedule.app, Some(&schedule.id)).await?;
    change.commit().await?;
    Ok(true)
}

/// The runs to insert, and the next due time.
fn plan(schedule: &StoredSchedule, now: Wall) -> (Vec<Order>, Option<Wall>) {
    let order = |at, missed| Order { due_at: Some(at), missed, ..settings::order(schedule, now) };
    let timetable = match settings::timetable(&schedule.settings, now) {
        Ok(timetable) => timetable,
        Err(reason) => return (vec![order(schedule.next_at.unwrap_or(now), Some(reason))], None),
    };
    let Some(from) = schedule.next_at else { return (Vec::new(), timetable.next_after(now)) };
    let round = timetable.advance(from, now);
    let orders = round.due.iter().map(|due| match *due {
        Due::Start { at, start_by } => Order { start_by, ..order(at, None) },
        Due::Missed { at } => order(at, Some(UNAVAILABLE.to_owned())),
        Due::MissedUntil { at, until } => {
            let until = Timestamp::from(until).0.format("%F %T UTC");
            order(at, Some(format!("{UNAVAILABLE}; all due times until {until} were missed too")))
        }
    });
    (orders.collect(), round.next)
}
