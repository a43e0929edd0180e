//! `flynn cluster encryption`: shows, enables, disables and rotates the encryption of secrets.

use std::time::Duration;

use controller_api::{EncryptionState, EncryptionStatus};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::error::Result;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) type Args = Listing<Action>;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Encrypt the secrets in the controller's database
    Enable(Wait),
    /// Decrypt them
    Disable(Wait),
    /// Encrypt them again, with a new master key and a new data key
    Rotate(Wait),
}

#[derive(Debug, clap::Args)]
pub(super) struct Wait {
    /// Do not wait until the stored secrets are converted
    #[arg(short, long)]
    detach: bool,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let (status, waits) = match &args.action {
        None => (controller.encryption().await, false),
        Some(Action::Enable(wait)) => (controller.enable_encryption().await, !wait.detach),
        Some(Action::Disable(wait)) => (controller.disable_encryption().await, !wait.detach),
        Some(Action::Rotate(wait)) => (controller.rotate_encryption_keys().await, !wait.detach),
    };
    let mut status = status?;
    if waits && is_converting(&status) {
        context.stderr("Converting the stored secrets. This continues if you press Ctrl-C.")?;
    }
    while waits && is_converting(&status) {
        tokio::time::sleep(POLL_INTERVAL).await;
        status = controller.encryption().await?;
    }
    if args.json { context.json(&status) } else { show(&status, context) }
}

fn is_converting(status: &EncryptionStatus) -> bool {
    matches!(status.state, EncryptionState::Encrypting | EncryptionState::Decrypting)
}

fn show(status: &EncryptionStatus, context: &mut Context<'_>) -> Result<()> {
    let state = match status.state {
        EncryptionState::Off if status.disabled => "off (disabled by an admin)",
        EncryptionState::Off => "off",
        EncryptionState::Encrypting => "encrypting",
        EncryptionState::On => "on",
        EncryptionState::Decrypting => "decrypting",
    };
    context.stdout(format!("Encryption: {state}"))?;
    if !status.master_keys.is_empty() {
        context.stdout(format!("Master key: {}", status.master_keys.join(", ")))?;
    }
    if status.incomplete {
        context.stderr(
            "warning: some commands and images' variables are not encrypted yet: \
             run `flynn cluster encryption enable` when the update has finished",
        )?;
    }
    context.warn(&status.warnings)
}
