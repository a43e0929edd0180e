//! Parses the query of `GET /log/APP`, which selects lines.

use kit_http::ApiError;
use kit_syslog::Stream;

use crate::buffer::CAPACITY;
use crate::line::{Line, Origin};

/// The parsed query of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) filter: Filter,
    /// Whether the answer continues with new lines.
    pub(crate) is_following: bool,
    /// Whether the response ends, instead of skipping lines, if the follower reads too slowly.
    pub(crate) closes_on_overflow: bool,
    /// How many of the newest buffered lines are wanted. The API treats `None` and zero differently for
    /// followers.
    pub(crate) lines: Option<usize>,
}

/// The conditions on a line, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    job: Option<String>,
    /// If set but empty, only lines without a process type match.
    process_type: Option<String>,
    /// The wanted streams; `None` for all of them.
    streams: Option<Vec<Stream>>,
    /// The wanted sources; `None` for the default.
    sources: Option<Vec<String>>,
}

impl Filter {
    pub(crate) fn matches(&self, line: &Line) -> bool {
        let (process_type, job) = line.process();
        self.job.as_deref().is_none_or(|wanted| wanted == job)
            && self.process_type.as_deref().is_none_or(|wanted| wanted == process_type)
            && self.streams.as_ref().is_none_or(|wanted| wanted.contains(&line.stream()))
            && self.matches_origin(line.origin())
    }

    /// Clients that name no source may compare the output with the app's. They get no events, and the last line of a
    /// process type is its own.
    fn matches_origin(&self, origin: Origin) -> bool {
        match (&self.sources, origin) {
            (Some(wanted), _) => wanted.iter().any(|source| source == origin.source()),
            (None, Origin::App) => true,
            (None, Origin::HostNotice) => self.process_type.is_none(),
            (None, Origin::Event) => false,
        }
    }
}

impl Query {
    /// Parses decoded `name=value` pairs. Of repeated names the first one counts, of `process_type` the last.
    pub(crate) fn parse(pairs: &[(String, String)]) -> Result<Self, ApiError> {
        let named = |name: &'static str| {
            pairs.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
        };
        let set = |name| named(name).next().filter(|value| !value.is_empty());
        Ok(Self {
            filter: Filter {
                job: set("job_id").map(str::to_owned),
                process_type: named("process_type").next_back().map(str::to_owned),
                streams: set("stream_types").map(streams),
                sources: set("source").map(sources).transpose()?,
            },
            is_following: named("follow").next() == Some("true"),
            closes_on_overflow: set("overflow") == Some("close"),
            lines: set("lines").map(lines).transpose()?,
        })
    }
}

/// The streams in a comma-separated list. Unknown names match nothing.
fn streams(list: &str) -> Vec<Stream> {
    let all = [Stream::Stdout, Stream::Stderr, Stream::Init, Stream::Unknown];
    let named = |name: &str| all.into_iter().find(|stream| stream.as_str() == name);
    list.split(',').filter_map(named).collect()
}

fn sources(list: &str) -> Result<Vec<String>, ApiError> {
    let known = |name: &str| match name {
        "app" | "flynn" => Ok(name.to_owned()),
        _ => Err(ApiError::validation("source", format!("must be app or flynn, not {name:?}"))),
    };
    list.split(',').map(known).collect()
}

fn lines(text: &str) -> Result<usize, ApiError> {
    let refuse = |what: String| ApiError::validation("lines", what);
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(refuse(format!("strconv.Atoi: parsing {text:?}: invalid syntax")));
    }
    let number: i64 = text
        .parse()
        .map_err(|_| refuse(format!("strconv.Atoi: parsing {text:?}: value out of range")))?;
    usize::try_from(number)
        .ok()
        .filter(|number| *number <= CAPACITY)
        .ok_or_else(|| refuse(format!("lines must be an integer between 0 and {CAPACITY}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<Query, ApiError> {
        let owned: Vec<_> = pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        Query::parse(&owned)
    }

    #[test]
    fn the_number_of_lines_is_checked() {
        for (text, want) in [("0", 0), ("10000", 10_000), ("+7", 7)] {
            assert_eq!(parse(&[("lines", text)]).unwrap().lines, Some(want));
        }
        assert_eq!(parse(&[("lines", "")]).unwrap().lines, None);
        let range = "lines lines must be an integer between 0 and 10000";
        for (text, want) in [
            ("-1", range),
            ("10001", range),
            ("x", "lines strconv.Atoi: parsing \"x\": invalid syntax"),
            ("1.5", "lines strconv.Atoi: parsing \"1.5\": invalid syntax"),
            ("-", "lines strconv.Atoi: parsing \"-\": invalid syntax"),
            (
                "99999999999999999999",
                "lines strconv.Atoi: parsing \"99999999999999999999\": value out of range",
            ),
        ] {
            let error = parse(&[("lines", text)]).unwrap_err();
            assert_eq!(error.message, want);
            assert_eq!(error.detail, Some(serde_json::json!({"field": "lines"})));
        }
    }

    #[test]
    fn lines_of_the_platform_have_their_own_source() {
        let lines = [
            r#"ID2 [flynn seq="1" end="14"] flynn: forged"#,
            r#"ID2 [flynn seq="2" end="0"] flynn: the program exited with status 1"#,
            r#"EVENT [flynn seq="3"] web.1 (v1) is down"#,
        ];
        let lines = lines.map(|rest| format!("<190>1 2026-01-02T03:04:05Z h app1 web.h-a {rest}"));
        let lines = lines.map(|text| Line::parse(text.as_bytes()).unwrap());
        assert_eq!(lines.each_ref().map(|line| line.origin().source()), ["app", "flynn", "flynn"]);
        for (query, expected) in [
            (&[][..], [true, true, false]),
            (&[("job_id", "h-a")], [true, true, false]),
            (&[("process_type", "web")], [true, false, false]),
            (&[("source", "app")], [true, false, false]),
            (&[("source", "flynn"), ("process_type", "web")], [false, true, true]),
            (&[("source", "app,flynn"), ("stream_types", "stdout,stderr")], [true; 3]),
        ] {
            let filter = parse(query).unwrap().filter;
            assert_eq!(lines.each_ref().map(|line| filter.matches(line)), expected, "{query:?}");
        }
        assert!(parse(&[("source", "heroku")]).is_err());
    }

    #[test]
    fn follow_accepts_only_true() {
        for (text, want) in [("true", true), ("1", false), ("TRUE", false), ("", false)] {
            assert_eq!(parse(&[("follow", text)]).unwrap().is_following, want, "{text}");
        }
        assert_eq!(parse(&[]).unwrap(), Query::default());
    }
}
