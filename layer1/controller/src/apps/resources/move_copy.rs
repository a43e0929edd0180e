//! Copies a database to the empty target of its move, and compares the two (ADR 74).

use appliance_api::provider::{CopyMode, Inventory, MoveStep};
use appliance_api::transfer::REASON_YIELDED;
use kit_http::{ApiError, ClientError};
use tokio::sync::watch;

use super::relay::{self, Endpoint};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CopyPhase {
    /// The source sends its data.
    #[default]
    Transfer,
    /// The target has all data, and builds the indexes.
    Build,
    /// The target collects statistics, and is compared with the source.
    Compare,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyProgress {
    pub(crate) phase: CopyPhase,
    /// How much was transferred. The total differs from the database's size on disk.
    pub(crate) bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Copied {
    /// The source with its contents. These are empty if the copy ended before the comparison.
    pub(crate) source: Inventory,
    /// The same for the target, which may have further objects.
    pub(crate) target: Inventory,
    /// Why the copy is not exact.
    pub(crate) problems: Vec<String>,
    /// Why a rehearsal stopped in favour of the app. It then predicts nothing.
    pub(crate) interruption: Option<String>,
}

/// `inventory` describes the source. Dropping the future stops the work on both servers.
pub(crate) async fn copy(
    source: &Endpoint,
    target: &Endpoint,
    inventory: Inventory,
    mode: CopyMode,
    progress: &watch::Sender<CopyProgress>,
) -> Result<Copied, ClientError> {
    progress.send_replace(CopyProgress::default());
    match Box::pin(copy_and_compare(source, target, inventory, mode, progress)).await {
        Err(error) if mode == CopyMode::Rehearsal && has_yielded(&error) => {
            Ok(Copied { interruption: Some(error.to_string()), ..Copied::default() })
        }
        copied => copied,
    }
}

async fn copy_and_compare(
    source: &Endpoint,
    target: &Endpoint,
    inventory: Inventory,
    mode: CopyMode,
    progress: &watch::Sender<CopyProgress>,
) -> Result<Copied, ClientError> {
    let enter = |phase| progress.send_modify(|it| it.phase = phase);
    let counter = progress.clone();
    let count = move |bytes: Option<usize>| {
        counter.send_modify(|it| match bytes {
            Some(bytes) => it.bytes += bytes as u64,
            None => it.phase = CopyPhase::Build,
        });
    };
    let read_source = || async {
        match step(source, MoveStep::Checksum).await {
            // The app may drop a table that is about to be read.
            Err(error) if mode == CopyMode::Rehearsal && error.api().is_some() => Ok(None),
            read => read.map(Some),
        }
    };
    let read_copy = || async {
        enter(CopyPhase::Compare);
        step(target, MoveStep::Finish(inventory.clone())).await?;
        step(target, MoveStep::Checksum).await
    };
    let check = |warnings: Vec<String>, is_fatal: bool| {
        if is_fatal && !warnings.is_empty() { Err(Stop::Problems(warnings)) } else { Ok(warnings) }
    };
    let load = async {
        let (skipped, warnings) = relay::stream(source, target, mode, count).await?;
        check(skipped, true)?;
        let warnings = check(warnings, !inventory.lists_all_objects)?;
        Ok::<_, Stop>((read_copy().await?, warnings))
    };
    let compared = tokio::try_join!(async { read_source().await.map_err(Stop::Failed) }, load);
    let (original, (copy, warnings)) = match compared {
        Ok(compared) => compared,
        Err(Stop::Problems(problems)) => return Ok(Copied { problems, ..Copied::default() }),
        Err(Stop::Failed(error)) => return Err(error),
    };
    let original = original.unwrap_or_else(|| inventory.clone());
    let mut problems = match mode {
        CopyMode::Locked => original.differences(&copy),
        CopyMode::Rehearsal => {
            let stable = original.without_changes_since(&inventory, &copy, !warnings.is_empty());
            stable.differences(&copy)
        }
    };
    if !problems.is_empty() {
        problems.extend(warnings);
    }
    Ok(Copied { source: original, target: copy, problems, interruption: None })
}

/// Why a copy ends before the comparison.
enum Stop {
    Problems(Vec<String>),
    Failed(ClientError),
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        Self::Failed(error)
    }
}

async fn step(on: &Endpoint, step: MoveStep) -> Result<Inventory, ClientError> {
    on.client.move_step(&on.resource, &step).await
}

fn has_yielded(error: &ClientError) -> bool {
    error.api().and_then(ApiError::reason) == Some(REASON_YIELDED)
}
