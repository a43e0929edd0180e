//! Verifies the hash chain of the audit log, which reveals changed and missing entries. Somebody who can write to the
//! database can compute a new chain, which only a checkpoint stored elsewhere reveals.

use controller_api::AuditVerification;
use kit_pg::GenericClient;

use crate::error::Result;
use crate::store;
use crate::store::audit::{Link, hash};

/// Entries that one query reads.
const BATCH: i64 = 2000;

/// Verifies all entries. `db` must be a snapshot.
pub(super) async fn verify(
    db: &impl GenericClient,
    checkpoint: Option<&Link>,
) -> Result<AuditVerification> {
    let (base, head) = store::audit::ends(db).await?;
    let mut last = base.clone();
    let problem = match checkpoint {
        Some(link) if link.id < base.id => Some(format!(
            "entry {} of the checkpoint was deleted: the log now begins at entry {}",
            link.id,
            base.id + 1
        )),
        Some(link) if link.id > head.id => Some(format!(
            "entry {} of the checkpoint is missing: the log ends at entry {}",
            link.id, head.id
        )),
        Some(_) | None => first_problem(db, &mut last, checkpoint).await?,
    };
    let problem = problem.or_else(|| {
        let text =
            format!("the log should end at entry {}, but ends at entry {}", head.id, last.id);
        (last != head).then_some(text)
    });
    Ok(AuditVerification { entries: last.id - base.id, checkpoint: head.to_string(), problem })
}

/// Advances `last` over the valid entries.
async fn first_problem(
    db: &impl GenericClient,
    last: &mut Link,
    checkpoint: Option<&Link>,
) -> Result<Option<String>> {
    // The first query also finds entries that were inserted before the beginning.
    let mut batch = store::audit::after(db, i64::MIN, BATCH).await?.into_iter();
    loop {
        if checkpoint.is_some_and(|link| link.id == last.id && link != last) {
            let text = format!("the log up to entry {} differs from the checkpoint", last.id);
            return Ok(Some(text));
        }
        if batch.len() == 0 {
            batch = store::audit::after(db, last.id, BATCH).await?.into_iter();
        }
        let Some(stored) = batch.next() else { return Ok(None) };
        if stored.id > last.id + 1 {
            return Ok(Some(format!("entry {} is missing", last.id + 1)));
        }
        if stored.id <= last.id || hash(&last.hash, &stored) != stored.hash {
            return Ok(Some(format!("entry {} was modified", stored.id)));
        }
        *last = Link { id: stored.id, hash: stored.hash };
    }
}
