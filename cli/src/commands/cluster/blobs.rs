//! `flynn cluster blobs`: where code and images are stored, and moving them between the database and a bucket.

use std::time::{Duration, Instant};

use controller_api::{BlobStorage, BlobStorageUpdate, duration};
use kit_storage::{BUCKET_SCHEME, BUCKET_VARIABLES};
use kit_terminal::Table;
use kit_units::format_size;

use crate::arguments::options::Listing;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Store new files in a bucket or in the database, and move the existing ones there
    ///
    /// The cluster keeps running, and the move continues if this command is interrupted. Run it again with the same
    /// bucket to change the credentials.
    Move {
        /// A bucket needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION or AWS_ENDPOINT_URL in the environment
        #[arg(value_name = "s3://BUCKET/PREFIX|postgres")]
        to: String,
        /// How many days the bucket keeps deleted files, for point-in-time recovery (initially 8)
        #[arg(long, value_name = "days", value_parser = duration::days)]
        keep_days: Option<u16>,
        /// Do not wait until the existing files are moved
        #[arg(short, long)]
        detach: bool,
    },
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let Some(Action::Move { to, keep_days, detach }) = args.action else {
        let status = controller.blob_storage().await?;
        if args.json { context.json(&status) } else { context.print(&text(&status)) }?;
        return check(&status);
    };
    let variable = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    let names = BUCKET_VARIABLES.into_iter().filter(|_| to.starts_with(BUCKET_SCHEME));
    let variables = names.filter_map(variable).collect();
    let update = BlobStorageUpdate { location: to, variables, keep_days };
    let status = controller.set_blob_storage(&update).await?;
    context.stderr(format!("New files are stored in {}.", status.location))?;
    if detach {
        return context.stderr("Run `flynn cluster blobs` to see the progress.");
    }
    wait(&controller, status, context).await
}

async fn wait(
    controller: &Controller,
    mut status: BlobStorage,
    context: &mut Context<'_>,
) -> Result<()> {
    let (location, mut next_report) = (status.location.clone(), Instant::now());
    while status.remaining_files > 0 {
        check(&status).map_err(|error| {
            error.hint(
                "the move continues and retries: run `flynn cluster blobs` to see the progress",
            )
        })?;
        if Instant::now() >= next_report {
            context.stderr(remaining(&status))?;
            next_report = Instant::now() + PROGRESS_INTERVAL;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = controller.blob_storage().await?;
        if status.location != location {
            let text = format!("the location was changed to {} meanwhile", status.location);
            return Err(Error::msg(text));
        }
    }
    context.stderr("All files are moved.")
}

/// Fails if anything is wrong, so that monitoring can run the command.
fn check(status: &BlobStorage) -> Result<()> {
    if status.problems.is_empty() { Ok(()) } else { Err(Error::msg(status.problems.join("\n"))) }
}

fn text(status: &BlobStorage) -> String {
    let mut table = Table::with_header(&["LOCATION", "FILES", "SIZE", "KEEP DAYS", "ENDPOINT"]);
    for usage in &status.usage {
        table.row([
            usage.location.clone(),
            usage.files.to_string(),
            format_size(usage.bytes),
            usage.keep_days.map(|days| days.to_string()).unwrap_or_default(),
            usage.endpoint.clone().unwrap_or_default(),
        ]);
    }
    let (table, location, disk) =
        (table.render(), &status.location, format_size(status.database_bytes));
    let remaining = remaining(status);
    format!("{table}New files: {location}\n{remaining}\nDisk space in the database: {disk}\n")
}

fn remaining(status: &BlobStorage) -> String {
    let size = format_size(status.remaining_bytes);
    format!("Files left to move: {} ({size})", status.remaining_files)
}
