//! Divides the queue of restores among teams.

use kit_http::ApiError;
use kit_shares::{Queue, Shares};

const RESTORES_PER_TEAM: usize = 12;

/// One restore of a server runs at a time, in the order in which they request its workspace. Only one restore of each
/// team requests one at a time, so teams take turns.
#[derive(Clone, Debug)]
pub(super) struct Teams {
    unfinished: Shares,
    turns: Queue,
}

impl Teams {
    pub(super) fn new() -> Self {
        let unfinished = Shares::new(usize::MAX, RESTORES_PER_TEAM);
        Self { unfinished, turns: Queue::new(usize::MAX, 1) }
    }

    /// Returns a future that runs `restore` after the team's earlier ones.
    pub(super) fn admit<F: Future>(
        &self,
        team: String,
        restore: F,
    ) -> Result<impl Future<Output = F::Output> + use<F>, ApiError> {
        let share = self.unfinished.try_take(&team).map_err(|_| {
            ApiError::conflict(format!(
                "{RESTORES_PER_TEAM} restores of your team are already queued: try again later"
            ))
        })?;
        let turns = self.turns.clone();
        Ok(async move {
            let (_share, _turn) = (share, turns.take(&team).await);
            restore.await
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_team_with_a_full_queue_delays_another_by_one_restore() {
        let (teams, workspace) = (Teams::new(), &Mutex::new(Vec::new()));
        let admit = |team: &'static str| {
            teams.admit(team.to_owned(), async move { workspace.lock().await.push(team) })
        };
        let mut restores = Vec::from_iter((0..RESTORES_PER_TEAM).map(|_| admit("red").unwrap()));
        assert!(admit("red").is_err());
        restores.push(admit("blue").unwrap());
        // All of them are queued before the workspace becomes free.
        let busy = workspace.lock().await;
        tokio::join!(join_all(restores), async { drop(busy) });
        assert_eq!(workspace.lock().await[..3], ["red", "blue", "red"]);
        assert!(admit("red").is_ok());
    }
}
