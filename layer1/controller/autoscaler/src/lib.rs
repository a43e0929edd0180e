//! Decisions about scale: autoscaling, sleeping and waking.
