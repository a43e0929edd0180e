//! Admission: whether a host has capacity for a job. The host decides, and a refusal contains the
//! figures that a scheduler needs to plan again. Only memory is checked: processors are shared by
//! weight, so their reservations are only counted.

use std::collections::BTreeMap;

use kit_ids::JobId;
use kit_units::{Bytes, Millicpu};

/// Amounts of memory and processor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    pub memory: Bytes,
    pub cpu: Millicpu,
}

/// A job is refused because too little memory is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not enough memory: the job reserves {}, {} are unreserved; scale something down (`flynn -a APP scale TYPE=0`) \
     or add a host (`flynn-host admit`)",
    .requested.rounded(),
    .available.rounded()
)]
pub struct NotEnoughMemory {
    /// How much the job wants to reserve.
    pub requested: Bytes,
    /// How much is available.
    pub available: Bytes,
    /// The ledger's generation at that time.
    pub generation: u64,
}

/// The reservations of a host's jobs.
#[derive(Clone, Debug)]
pub struct Ledger {
    capacity: Reservation,
    jobs: BTreeMap<JobId, Reservation>,
    reserved: Reservation,
    generation: u64,
}

impl Ledger {
    /// A ledger of a host that has `capacity` for jobs.
    pub fn new(capacity: Reservation) -> Self {
        Self { capacity, jobs: BTreeMap::new(), reserved: Reservation::default(), generation: 0 }
    }

    /// The host's capacity for jobs.
    pub fn capacity(&self) -> Reservation {
        self.capacity
    }

    /// What jobs have reserved.
    pub fn reserved(&self) -> Reservation {
        self.reserved
    }

    /// Increases with every reservation that is made or released.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Reserves resources for a job, or refuses it. A job that has a reservation keeps it.
    pub fn reserve(&mut self, job: &JobId, wanted: Reservation) -> Result<(), NotEnoughMemory> {
        if self.jobs.contains_key(job) {
            return Ok(());
        }
        let available = Bytes(self.capacity.memory.0.saturating_sub(self.reserved.memory.0));
        if wanted.memory > available {
            let generation = self.generation;
            return Err(NotEnoughMemory { requested: wanted.memory, available, generation });
        }
        self.adopt(job, wanted);
        Ok(())
    }

    /// Records the reservation of a job that already runs, even beyond the capacity.
    pub fn adopt(&mut self, job: &JobId, has: Reservation) {
        self.release(job);
        self.reserved.memory.0 = self.reserved.memory.0.saturating_add(has.memory.0);
        self.reserved.cpu.0 = self.reserved.cpu.0.saturating_add(has.cpu.0);
        self.jobs.insert(job.clone(), has);
        self.generation += 1;
    }

    pub fn release(&mut self, job: &JobId) {
        if let Some(had) = self.jobs.remove(job) {
            self.reserved.memory.0 = self.reserved.memory.0.saturating_sub(had.memory.0);
            self.reserved.cpu.0 = self.reserved.cpu.0.saturating_sub(had.cpu.0);
            self.generation += 1;
        }
    }

    /// Checks that the total equals the sum of the reservations.
    pub fn check_invariants(&self) {
        let memory: u64 = self.jobs.values().map(|has| has.memory.0).sum();
        let cpu: u64 = self.jobs.values().map(|has| has.cpu.0).sum();
        assert_eq!((self.reserved.memory.0, self.reserved.cpu.0), (memory, cpu));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn amount(memory: u64, cpu: u64) -> Reservation {
        Reservation { memory: Bytes(memory), cpu: Millicpu(cpu) }
    }

    fn job(number: u8) -> JobId {
        format!("host1-{number}").parse().unwrap()
    }

    #[test]
    fn a_refusal_has_the_figures() {
        let mut ledger = Ledger::new(amount(400 << 20, 100));
        ledger.reserve(&job(1), amount(300 << 20, 10)).unwrap();
        let refused = ledger.reserve(&job(2), amount(150 << 20, 10)).unwrap_err();
        assert_eq!((refused.requested, refused.available), (Bytes::mib(150), Bytes::mib(100)));
        assert_eq!(refused.generation, 1);
        let text = refused.to_string();
        assert!(
            text.starts_with("not enough memory: the job reserves 150MB, 100MB are unreserved; ")
        );
        ledger.release(&job(1));
        ledger.reserve(&job(2), amount(400 << 20, 100)).unwrap();
        assert_eq!(ledger.generation(), 3);
    }

    #[test]
    fn a_processor_is_shared_by_as_many_jobs_as_there_is_memory_for() {
        let mut ledger = Ledger::new(amount(200, 2000));
        for number in 0..200 {
            ledger.reserve(&job(number), amount(1, 800)).unwrap();
        }
        ledger.reserve(&job(200), amount(1, 0)).unwrap_err();
    }

    proptest! {
        #[test]
        fn never_more_than_there_is(
            steps in prop::collection::vec((0_u8..8, any::<bool>(), 0_u64..60, 0_u64..60), 0..60),
        ) {
            let mut ledger = Ledger::new(amount(100, 100));
            for (number, take, memory, cpu) in steps {
                let before = ledger.generation();
                if take {
                    let had = ledger.jobs.contains_key(&job(number));
                    let answer = ledger.reserve(&job(number), amount(memory, cpu));
                    prop_assert_eq!(ledger.generation() > before, answer.is_ok() && !had);
                } else {
                    ledger.release(&job(number));
                }
                ledger.check_invariants();
                prop_assert!(ledger.reserved().memory.0 <= 100);
            }
        }
    }
}
