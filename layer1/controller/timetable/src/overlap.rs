//! What a run does while earlier runs of its schedule are active.

use kit_clock::Wall;

/// How many runs of a schedule that allows overlap are active at most.
pub const MAX_ACTIVE: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    Forbid,
    Allow,
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Start,
    /// The earlier runs may have finished since they were last checked.
    Wait,
    Skip,
    /// Stop the earlier runs, and wait until they have finished.
    Replace,
}

/// Decides about a run that was created at `created`. `earlier` has the time at which each earlier run was last found
/// active. A run is skipped only for what was found after its creation, so that stale knowledge costs no run.
pub fn admit(policy: Policy, created: Wall, earlier: &[Wall]) -> Admission {
    let limit = if policy == Policy::Allow { MAX_ACTIVE } else { 1 };
    if earlier.len() < limit {
        Admission::Start
    } else if policy == Policy::Replace {
        Admission::Replace
    } else if earlier.iter().filter(|checked| **checked > created).count() >= limit {
        Admission::Skip
    } else {
        Admission::Wait
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_run_that_is_known_to_be_active_skips_the_next() {
        let [stale, created, fresh] = [1, 2, 3].map(|it| Wall::from_epoch(Duration::from_secs(it)));
        for (policy, earlier, want) in [
            (Policy::Forbid, &[][..], Admission::Start),
            (Policy::Forbid, &[stale], Admission::Wait),
            (Policy::Forbid, &[stale, fresh], Admission::Skip),
            (Policy::Replace, &[], Admission::Start),
            (Policy::Replace, &[stale], Admission::Replace),
            (Policy::Allow, &[fresh; MAX_ACTIVE - 1], Admission::Start),
            (Policy::Allow, &[stale; MAX_ACTIVE], Admission::Wait),
            (Policy::Allow, &[fresh; MAX_ACTIVE], Admission::Skip),
        ] {
            assert_eq!(admit(policy, created, earlier), want, "{policy:?} {earlier:?}");
        }
    }
}
