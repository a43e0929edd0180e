//! The prefix of a cluster sink's lines: the subset of Go's templates that reads a job's ID and metadata.

use std::str::FromStr;

use crate::Job;

/// Text with the actions `{{.ID}}`, `{{.Partition}}`, `{{.Metadata.KEY}}` and `{{index .Metadata "KEY"}}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixTemplate(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Id,
    Partition,
    Metadata(String),
}

/// The template has an unclosed or unsupported action.
#[derive(Debug, thiserror::Error)]
#[error(
    r#"invalid prefix template: the supported actions are {{{{.ID}}}}, {{{{.Partition}}}} and {{{{index .Metadata "KEY"}}}}"#
)]
pub struct InvalidTemplate;

impl FromStr for PrefixTemplate {
    type Err = InvalidTemplate;

    fn from_str(mut rest: &str) -> Result<Self, InvalidTemplate> {
        let mut parts = Vec::new();
        while let Some((text, after)) = rest.split_once("{{") {
            let (action, after) = after.split_once("}}").ok_or(InvalidTemplate)?;
            parts.extend([Part::Text(text.to_owned()), part(action).ok_or(InvalidTemplate)?]);
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }
}

fn part(action: &str) -> Option<Part> {
    let key = match action.split_whitespace().collect::<Vec<_>>()[..] {
        [".ID"] => return Some(Part::Id),
        [".Partition"] => return Some(Part::Partition),
        [field] => field.strip_prefix(".Metadata.")?,
        ["index", ".Metadata", key] => key.strip_prefix('"')?.strip_suffix('"')?,
        _ => return None,
    };
    Some(Part::Metadata(key.to_owned()))
}

impl PrefixTemplate {
    /// The prefix for a job's lines. For lines without a job, actions are empty.
    pub fn render(&self, job: Option<&Job>) -> String {
        let texts = self.0.iter().filter_map(|part| match part {
            Part::Text(text) => Some(text.as_str()),
            Part::Id => job.map(|job| job.id.as_str()),
            Part::Partition => job.map(|job| job.partition.as_str()),
            Part::Metadata(key) => job.and_then(|job| job.meta(key)),
        });
        texts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_read_the_job_and_others_are_rejected() {
        let mut job = Job::new("host1-a".parse().unwrap());
        job.metadata.extend([("a.b".into(), "x".into()), ("c".into(), "y".into())]);
        let text = r#"key {{.ID}} {{ index .Metadata "a.b" }}{{.Metadata.c}}{{.Metadata.d}}!"#;
        let template: PrefixTemplate = text.parse().unwrap();
        assert_eq!(template.render(Some(&job)), "key host1-a xy!");
        assert_eq!(template.render(None), "key  !");
        for text in ["{{.ID", "{{}}", "{{.Config.Env}}", "{{if .ID}}", "{{index .Metadata a}}"] {
            assert!(text.parse::<PrefixTemplate>().is_err(), "{text}");
        }
    }
}
