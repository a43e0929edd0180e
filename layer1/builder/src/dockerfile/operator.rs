//! Passes the operator's build settings to a Dockerfile's commands: certificates as a mounted file, registries as build
//! arguments. buildah passes only the arguments that a stage declares, so a copy of the Dockerfile declares them. None
//! of this ends up in the image's files or environment.

use std::fmt::Write as _;

use super::arguments::BuildArguments;
use crate::config::Config;
use crate::environment::CA_VARIABLES;

/// Where the CA bundle is mounted. Mounting it at the usual path would break packages that write there.
pub(super) const CA_BUNDLE: &str = "/run/ca-certificates.crt";
/// The CA bundle variable of Alpine's package manager.
const APK_CA_VARIABLE: &str = "SSL_CA_CERT_FILE";
/// Names a Docker Hub mirror: `HOST[:PORT][/PATH]`, prefixed with `http://` if it has no TLS.
pub(super) const HUB_MIRROR: &str = "DOCKER_HUB_MIRROR";
/// Variables that commands get without a declaration, or that only the builder uses.
const NOT_DECLARED: [&str; 9] = [
    HUB_MIRROR,
    "GIT_HTTP_LOW_SPEED_LIMIT",
    "GIT_HTTP_LOW_SPEED_TIME",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// The operator's settings for registries, by name and value.
pub(super) fn registries(config: &Config) -> impl Iterator<Item = (&String, &String)> {
    config.build_env.iter().filter(|(name, _)| !NOT_DECLARED.contains(&name.as_str()))
}

/// The variables that point to the CA bundle, if the operator has added certificates.
pub(super) fn ca_variables(config: &Config) -> impl Iterator<Item = &'static str> {
    let is_set = config.extra_ca.is_some();
    CA_VARIABLES.into_iter().chain([APK_CA_VARIABLE]).filter(move |_| is_set)
}

/// The Dockerfile with `names` declared at the beginning of each stage, and with a fingerprint after each `ARG`.
/// buildah's cache compares values of arguments for `RUN` only: `ENV A=$A` would keep the first value for ever.
pub(super) fn with_declarations(
    dockerfile: &str,
    names: &[&str],
    arguments: &BuildArguments,
) -> String {
    // The `ARG` lines before the first stage, whose defaults stages can import.
    let (mut global, mut is_in_stage) = (String::new(), false);
    let mut text = String::with_capacity(dockerfile.len() + 100);
    let (mut instruction, mut heredoc) = (String::new(), None::<String>);
    for line in dockerfile.lines() {
        text.push_str(line);
        text.push('\n');
        if let Some(end) = &heredoc {
            if line.trim_start_matches('\t') == end {
                heredoc = None;
            }
            continue;
        }
        let words = line.trim();
        // Comments and empty lines may appear between continuation lines.
        if words.is_empty() || words.starts_with('#') {
            continue;
        }
        instruction.push_str(words.trim_end_matches('\\'));
        instruction.push(' ');
        if words.ends_with('\\') {
            continue;
        }
        let first = instruction.split_whitespace().next().unwrap_or_default();
        let (is_from, is_arg) =
            (first.eq_ignore_ascii_case("FROM"), first.eq_ignore_ascii_case("ARG"));
        is_in_stage |= is_from;
        // Writing to a string cannot fail.
        if is_from && !names.is_empty() {
            let _ = writeln!(text, "ARG {}", names.join(" "));
        } else if is_arg && is_in_stage {
            let _ =
                writeln!(text, "ARG flynn_{:016x}=1", arguments.fingerprint(&global, &instruction));
        } else if is_arg {
            let _ = writeln!(global, "{instruction}");
        }
        heredoc = heredoc_delimiter(first, &instruction);
        instruction.clear();
    }
    text
}

/// The delimiter of an instruction's heredoc, as in `RUN <<EOF`.
fn heredoc_delimiter(name: &str, instruction: &str) -> Option<String> {
    let may_have_one = ["RUN", "COPY", "ADD"].iter().any(|known| name.eq_ignore_ascii_case(known));
    let end = |word: &str| {
        let rest =
            word.trim_start_matches(|letter: char| letter.is_ascii_digit()).strip_prefix("<<")?;
        let end = rest.trim_start_matches('-').trim_matches(['"', '\'']);
        (!end.is_empty() && !end.contains('<')).then(|| end.to_owned())
    };
    instruction.split_whitespace().filter(|_| may_have_one).find_map(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_declares_the_arguments() {
        let text = "# syntax=docker/dockerfile:1\nARG V=1\nFROM a:$V \\\n  # why\n  AS b\nRUN <<EOF\nFROM x\nEOF\n\
            RUN echo $((1<<2)) \\\nFROM y\nfrom scratch\nCOPY --from=b /x /x";
        let want = "# syntax=docker/dockerfile:1\nARG V=1\nFROM a:$V \\\n  # why\n  AS b\nARG A B\nRUN <<EOF\nFROM x\nEOF\n\
            RUN echo $((1<<2)) \\\nFROM y\nfrom scratch\nARG A B\nCOPY --from=b /x /x\n";
        assert_eq!(with_declarations(text, &["A", "B"], &BuildArguments::default()), want);
    }

    #[test]
    fn changing_an_argument_invalidates_the_cache() {
        let last = |text, name: &str, value: &str| {
            let arguments = BuildArguments([(name.to_owned(), value.to_owned())].into());
            with_declarations(text, &[], &arguments).lines().last().unwrap().to_owned()
        };
        let plain = "FROM a\nARG A";
        assert_ne!(last(plain, "A", "1"), last(plain, "A", "2"));
        assert_eq!(last(plain, "B", "1"), last(plain, "B", "2"));
        assert_ne!(
            last("ARG A=1\nFROM a\nARG A", "B", ""),
            last("ARG A=2\nFROM a\nARG A", "B", "")
        );
    }
}
