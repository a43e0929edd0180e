//! Durations and autoscaling policies as users read and write them, in the CLI and the dashboard alike.

use std::fmt;

use crate::Autoscale;

const UNITS: [(char, u32); 4] = [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

/// The seconds in a positive duration such as `90`, `15m`, `2h30m` or `7d`.
pub fn parse_duration(text: &str) -> Option<u32> {
    crate::duration::positive_seconds(text).ok()
}

/// Whole seconds in the notation that [`parse_duration`] reads.
pub fn format_duration(span: std::time::Duration) -> String {
    let (mut rest, mut text) = (span.as_secs(), String::new());
    for (unit, size) in UNITS {
        let count = rest / u64::from(size);
        rest %= u64::from(size);
        if count > 0 || (size == 1 && text.is_empty()) {
            text += &format!("{count}{unit}");
        }
    }
    text
}

impl fmt::Display for Autoscale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count: u32| if count == 1 { "" } else { "s" };
        let targets = [
            self.requests.map(|count| format!("{count} concurrent request{}", plural(count))),
            self.cpu.map(|percent| format!("{percent}% CPU")),
        ];
        let targets = Vec::from_iter(targets.into_iter().flatten()).join(" or ");
        write!(f, "{} to {} job{}, at {targets} per job", self.min, self.max, plural(self.max))
    }
}
