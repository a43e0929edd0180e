//! The warnings of a dump or restore. Their number and their text depend on the user's data, so both are limited.

/// How many warnings are kept.
const MAX_COUNT: usize = 100;
/// How many characters of the server's message are shown.
const MAX_MESSAGE: usize = 300;

#[derive(Debug, Default)]
pub(super) struct Warnings {
    kept: Vec<String>,
    omitted: usize,
    /// The first warnings about objects that were left out.
    missing_objects: Vec<String>,
}

impl Warnings {
    /// A repeated warning is kept once.
    pub(super) fn push(&mut self, warning: String) {
        if self.kept.contains(&warning) {
            return;
        }
        if self.kept.len() < MAX_COUNT {
            self.kept.push(warning);
        } else {
            self.omitted += 1;
        }
    }

    /// Adds the warning about an object that was left out.
    pub(super) fn push_missing(&mut self, warning: String) {
        if self.missing_objects.len() < MAX_COUNT {
            self.missing_objects.push(warning.clone());
        }
        self.push(warning);
    }

    pub(super) fn missing_objects(&self) -> &[String] {
        &self.missing_objects
    }

    pub(super) fn into_vec(mut self) -> Vec<String> {
        if self.omitted > 0 {
            self.kept.push(format!("{} more warning(s) are not shown", self.omitted));
        }
        self.kept
    }
}

/// The start of a message from the server, on one line.
pub(super) fn excerpt(message: &impl ToString) -> String {
    let printable = |character: char| if character.is_control() { ' ' } else { character };
    message.to_string().chars().take(MAX_MESSAGE).map(printable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_above_the_limit_are_counted() {
        let mut warnings = Warnings::default();
        [0, 0].into_iter().chain(0..MAX_COUNT + 2).for_each(|n| warnings.push(n.to_string()));
        let shown = warnings.into_vec();
        assert_eq!(shown[..2], ["0", "1"]);
        assert_eq!(shown[MAX_COUNT..], ["2 more warning(s) are not shown"]);
    }
}
