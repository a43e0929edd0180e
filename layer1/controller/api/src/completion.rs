//! Process types whose jobs are not replaced after they have finished their work.
//!
//! The setting has its own key in the release's metadata, which older clients and controllers keep.

use crate::Release;

fn key(process_type: &str) -> String {
    format!("completes:{process_type}")
}

impl Release {
    /// Whether a job of the process type that exits by itself with status 0 reduces the type's count.
    pub fn completes(&self, process_type: &str) -> bool {
        self.meta.get(&key(process_type)).is_some_and(|value| value == "true")
    }

    pub fn set_completes(&mut self, process_type: &str, completes: bool) {
        self.meta.remove(&key(process_type));
        self.meta.extend(completes.then(|| (key(process_type), "true".to_owned())));
    }
}
