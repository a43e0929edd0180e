//! The recorded CPU time of each test program and scenario.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context as _;

pub(crate) const FILE: &str = "tests/costs.txt";

/// CPU seconds by name.
#[derive(Debug, Default)]
pub(crate) struct Costs(BTreeMap<String, u32>);

impl Costs {
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let entry = |line: &str| {
            let (seconds, name) = line.trim().split_once(' ')?;
            Some((name.to_owned(), seconds.parse().ok()?))
        };
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let entries = lines.map(|line| {
            entry(line).with_context(|| format!("{FILE}: expected SECONDS NAME, got {line:?}"))
        });
        entries.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn get(&self, name: &str) -> Option<u32> {
        self.0.get(name).copied()
    }

    pub(super) fn insert(&mut self, name: String, seconds: u32) {
        self.0.insert(name, seconds);
    }
}

impl fmt::Display for Costs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "# CPU seconds of each test program and scenario. Written by `script/test --record`."
        )?;
        self.0.iter().try_for_each(|(name, seconds)| writeln!(out, "{seconds:5} {name}"))
    }
}
