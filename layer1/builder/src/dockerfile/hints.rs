//! Adds the next step to buildah's messages, whose own advice is about its command line.

use std::io::{self, Write};

use kit_oci::MAX_ID;

use super::logins;
use super::pulls::PULLING;

/// What registries say when a login would help.
const REFUSALS: [&str; 5] =
    ["unauthorized", "denied", "authentication required", "toomanyrequests", "invalid username"];
/// How buildah reports a `USER` that the job's user namespace does not have.
const INVALID_IDS: [&str; 2] = ["ID: invalid argument", "groups list: invalid argument"];

/// A filter for buildah's stderr. It expects whole lines.
pub(super) struct WithHints<W>(pub(super) W);

impl<W: Write> Write for WithHints<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let hinted = with_hint(&String::from_utf8_lossy(line));
        self.0.write_all(hinted.as_ref().map_or(line, String::as_bytes))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn with_hint(line: &str) -> Option<String> {
    if line.contains(PULLING) && REFUSALS.iter().any(|refusal| line.contains(refusal)) {
        let variable = logins::VARIABLE;
        return Some(format!(
            "{line}hint: check the image's name, or log in: flynn env set {variable}=USER:PASSWORD@HOST\n"
        ));
    }
    if line.starts_with("error setting ") && INVALID_IDS.iter().any(|text| line.contains(text)) {
        return Some(format!(
            "{line}hint: commands can run only with user and group IDs up to {MAX_ID}: \
             put `USER root` before this RUN, or write the ID as a number in USER\n"
        ));
    }
    let (_, rest) = line.split_once(r#"level=warning msg="missing \""#)?;
    let (name, _) = rest.split_once(r#"\" build argument"#)?;
    Some(format!("       ARG {name} is empty. To set it: flynn env set {name}=VALUE\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_argument_names_the_command_that_sets_it() {
        let line = r#"time="x" level=warning msg="missing \"A\" build argument. Try adding \"--build-arg A=<VALUE>\"""#;
        assert_eq!(
            with_hint(line).unwrap().trim(),
            "ARG A is empty. To set it: flynn env set A=VALUE"
        );
        assert_eq!(with_hint("permission denied\n"), None);
    }

    #[test]
    fn a_high_user_names_the_limit() {
        assert!(with_hint("error setting UID: invalid argument\n").unwrap().contains("65535"));
    }
}
