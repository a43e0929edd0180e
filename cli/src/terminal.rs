//! Output for people. Scripts read what a pipe gets, so all of this applies only if stdout is a terminal.

use controller_api::{Job, Release, short_id};
use kit_terminal::Table;

use crate::context::Context;
use crate::deploy::release_id;
use crate::error::{Error, Result};
use crate::job::shown_id;
use crate::render;

const BOLD: u8 = 1;
/// The ANSI codes of red, green and yellow, each with its states.
const COLORS: [(u8, &str); 3] = [
    (31, "failed failing"),
    (32, "complete current ok running succeeded up"),
    (33, "degraded deploying incomplete maintenance pending queued starting"),
];

impl Context<'_> {
    pub(crate) fn is_terminal(&self) -> bool {
        self.environment.prints_to_terminal
    }

    /// `v3` on a terminal, and otherwise the ID.
    pub(crate) fn release_name(&self, release: &Release) -> String {
        if self.is_terminal() { release.label() } else { release_id(release) }
    }

    /// `web.1` on a terminal, and otherwise the process type and the ID.
    pub(crate) fn job_name(&self, job: &Job) -> String {
        if self.is_terminal() && !job.name.is_empty() {
            return job.name.clone();
        }
        format!("{} {}", job.process_type, shown_id(job))
    }

    /// The beginning of a resource's or volume's ID on a terminal, and otherwise all of it.
    pub(crate) fn id<'a>(&self, id: &'a str) -> &'a str {
        if self.is_terminal() { short_id(id) } else { id }
    }

    /// Prints the items as JSON, or as a table with a row for each.
    pub(crate) fn list<I: IntoIterator + serde::Serialize, const N: usize>(
        &mut self,
        json: bool,
        items: I,
        header: [&str; N],
        row: impl FnMut(I::Item) -> [String; N],
    ) -> Result<()> {
        if json {
            return self.json(&items);
        }
        self.table(&render::table(header.map(|title| (title, true)), items.into_iter().map(row)))
    }

    /// Prints a table. On a terminal, its header is bold and its states are coloured.
    pub(crate) fn table(&mut self, table: &Table) -> Result<()> {
        let (text, environment) = (table.render(), self.environment);
        let is_off = environment.variables.get("NO_COLOR").is_some_and(|value| !value.is_empty());
        let is_plain = !self.is_terminal() || is_off || environment.term.as_deref() == Some("dumb");
        // The table has escaped the control characters in its cells.
        self.print_raw(&if is_plain { text } else { highlight(&text) })
    }
}

/// Whether an argument has the form of an ID on a terminal.
pub(crate) fn is_short_id(text: &str) -> bool {
    text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The only one of `ids` that a terminal shows as `short`. `kind` is also the command that lists them.
pub(crate) fn expand_id<T: ToString>(
    kind: &str,
    short: &str,
    ids: impl Iterator<Item = T>,
) -> Result<T> {
    let mut found = ids.filter(|id| short_id(&id.to_string()) == short);
    match (found.next(), found.next()) {
        (Some(id), None) => Ok(id),
        (None, _) => Err(Error::msg(format!("{kind} {short} not found"))),
        _ => Err(Error::msg(format!("the IDs of several {kind}s begin with {short}"))
            .hint(format!("use the whole ID, which `flynn {kind} | cat` shows"))),
    }
}

fn highlight(table: &str) -> String {
    let header = table.lines().next().filter(|line| !line.contains(char::is_lowercase));
    let column = header.and_then(|header| header.find("STAT"));
    let line = |(index, line): (usize, &str)| {
        if index == 0 && header.is_some() {
            return paint(BOLD, line) + "\n";
        }
        let start = column.and_then(|column| line.char_indices().nth(column));
        let labelled = line.strip_prefix("State:").map(|rest| line.len() - rest.trim_start().len());
        let (before, rest) = line.split_at(start.map(|it| it.0).or(labelled).unwrap_or(line.len()));
        let (state, after) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
        match COLORS.iter().find(|(_, states)| states.split(' ').any(|it| it == state)) {
            Some((color, _)) => format!("{before}{}{after}\n", paint(*color, state)),
            None => format!("{line}\n"),
        }
    };
    table.lines().enumerate().map(line).collect()
}

fn paint(code: u8, text: &str) -> String {
    format!("\x1b[{code}m{text}\x1b[0m")
}
