//! The part of schedules that releases carry. `integrations::schedules` has their endpoints and runs them.

pub(super) mod app_json;
pub(crate) mod settings;
