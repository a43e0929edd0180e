//! Encrypts or decrypts the existing rows after the state of encryption has changed.

use super::Worker;
use crate::error::Result;
use crate::state::pacer::Pacer;
use crate::store::due::Work;
use crate::store::encryption::sweep::{RELOAD_INTERVAL, Step, Sweep};

pub(super) async fn keep_sweeping(worker: Worker) {
    let mut sweep = Sweep::default();
    let mut pacer = Pacer::new(&worker.0.controller, Work::Encryption, RELOAD_INTERVAL);
    loop {
        let step = Box::pin(step(&worker, &mut sweep)).await;
        crate::state::rounds::record(&worker.0.rounds, "convert stored secrets", &step);
        if let Err(error) = &step {
            tracing::warn!(error = error.message(), "cannot convert stored secrets, retrying");
        }
        if !matches!(step, Ok(Step::Committed)) {
            pacer.wait_after(step.is_ok()).await;
        }
    }
}

async fn step(worker: &Worker, sweep: &mut Sweep) -> Result<Step> {
    sweep.step(&mut worker.client().await?).await
}
