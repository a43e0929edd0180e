//! Parses the arguments of `flynn scale`: `web=3,disk=ssd worker=0 clock+1`.

use controller_api::{ProcessCounts, ProcessTags, Release};

use crate::error::Error;

/// Counts and tags by process type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    pub counts: ProcessCounts,
    pub tags: ProcessTags,
}

impl Request {
    /// Reads the arguments; every type must be one of the release's. Relative changes apply to `current`.
    pub fn parse(
        specs: &[String],
        release: &Release,
        current: &ProcessCounts,
    ) -> Result<Self, Error> {
        let (mut request, mut unknown) = (Self::default(), Vec::new());
        for text in specs {
            if let Some((name, change)) = relative(text, release) {
                let before = request.counts.get(name).or(current.get(name)).copied().unwrap_or(0);
                let count = before.checked_add_signed(change).ok_or_else(|| {
                    Error::msg(format!("cannot scale {text}: {name} is scaled to {before}"))
                })?;
                request.counts.insert(name.to_owned(), count);
                unknown
                    .extend((!release.processes.contains_key(name)).then(|| format!("{name:?}")));
                continue;
            }
            let Some((name, spec)) = text.split_once('=').filter(|(name, _)| !name.is_empty())
            else {
                return Err(Error::msg("scale arguments must have the form TYPE=COUNT"));
            };
            let (count, tags) =
                spec.split_once(',').map_or((spec, None), |(count, tags)| (count, Some(tags)));
            request.counts.insert(name.to_owned(), quantity(count, text)?);
            if let Some(tags) = tags {
                let tags = tags.split(',').filter(|tag| !tag.is_empty());
                let pair = |tag: &str| match tag.split_once('=') {
                    Some((key, value)) => (key.to_owned(), value.to_owned()),
                    None => (tag.to_owned(), "true".to_owned()),
                };
                request.tags.insert(name.to_owned(), tags.map(pair).collect());
            }
            let mut tags = request.tags.get(name).into_iter().flatten();
            if tags.any(|(key, value)| {
                release.processes.contains_key(key) && value.parse::<u32>().is_ok()
            }) {
                return Err(Error::msg(format!("{text:?} uses a process type as a host tag"))
                    .hint("separate process types with spaces"));
            }
            if !release.processes.contains_key(name) {
                unknown.push(format!("{name:?}"));
            }
        }
        if unknown.is_empty() {
            return Ok(request);
        }
        Err(Error::msg(format!("unknown process types: {}", unknown.join(", "))))
    }
}

/// The process type and the change in `web+1` or `web-1`, unless the text itself is a process type.
pub(super) fn relative<'a>(text: &'a str, release: &Release) -> Option<(&'a str, i32)> {
    let (name, change) = text.split_at(text.rfind(['+', '-'])?);
    let is_relative =
        !name.is_empty() && !name.contains('=') && !release.processes.contains_key(text);
    Some((name, change.parse().ok().filter(|_| is_relative)?))
}

fn quantity(count: &str, text: &str) -> Result<u32, Error> {
    let unreadable = || Error::msg(format!("could not parse quantity in {text:?}"));
    if count.starts_with('+') {
        return Err(unreadable()
            .hint("give the total number of jobs without a sign, or a change as in `web+1`"));
    }
    let count: i64 = count.parse().map_err(|_| unreadable())?;
    if count < 0 {
        return Err(Error::msg(format!("process quantities cannot be negative in {text:?}")));
    }
    u32::try_from(count).map_err(|_| unreadable())
}
