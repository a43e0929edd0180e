//! Starts a process of a slug with the slug's default variables and profiles. It needs a shell,
//! because profiles are shell scripts and the commands of a Procfile are shell commands. All data
//! is passed as arguments and variables.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail};
use slug::{Procfile, Release, SlugInfo};

/// Sources the slug's profiles and executes `bash -c "$1"`.
const SCRIPT: &str = r#"
for flynn_profile in .profile.d/* .profile; do
  if [ -f "$flynn_profile" ]; then . "./$flynn_profile"; fi
done
unset flynn_profile
exec bash -c "$1"
"#;

/// Replaces this program with the process for `words`: `start TYPE`, or a command. The slug is in
/// the current directory.
pub(crate) fn start_process(words: &[OsString]) -> anyhow::Result<ExitCode> {
    let info = read_slug(Path::new("."))?;
    let command = command(&info, words)?;
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(SCRIPT).arg("bash").arg(command);
    for (name, value) in info.defaults() {
        let is_set = std::env::var_os(name).is_some_and(|value| !value.is_empty());
        if !is_set && !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0') {
            shell.env(name, value);
        }
    }
    Err(shell.exec()).context("cannot start bash")
}

fn read_slug(directory: &Path) -> anyhow::Result<SlugInfo> {
    let procfile = read(&directory.join("Procfile"))?.map(|text| Procfile::parse(&text));
    let release = read(&directory.join(".release"))?.unwrap_or_default();
    let release = Release::parse(&release).context(".release")?;
    Ok(SlugInfo::new(procfile, release))
}

fn read(file: &Path) -> anyhow::Result<Option<String>> {
    match fs::read(file) {
        Ok(bytes) => Ok(Some(slug::decode_lossy(&bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
    }
}

/// The command for bash.
fn command(info: &SlugInfo, words: &[OsString]) -> anyhow::Result<OsString> {
    let is_start = words.first().is_some_and(|word| word == "start");
    match words {
        [] => bail!("missing arguments: expected `start TYPE` or a command"),
        [_, name] if is_start => {
            let name = name.to_string_lossy();
            match info.command(&name) {
                Some(command) => Ok(OsString::from(command)),
                None => {
                    bail!(
                        "unknown process type {name:?}: expected one of {}",
                        info.process_types().join(", ")
                    )
                }
            }
        }
        _ => quote(words),
    }
}

/// Quotes words for the shell.
fn quote(words: &[OsString]) -> anyhow::Result<OsString> {
    let text = shlex::bytes::try_join(words.iter().map(|word| word.as_bytes()))?;
    Ok(OsString::from_vec(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info() -> SlugInfo {
        let release = Release::parse("config_vars: {A: release}").unwrap();
        SlugInfo::new(Some(Procfile::parse("web: node server.js --port $PORT\n")), release)
    }

    fn command_for(words: &[&str]) -> Result<String, String> {
        let words: Vec<OsString> = words.iter().map(OsString::from).collect();
        let command = command(&info(), &words).map_err(|error| error.to_string())?;
        Ok(command.into_string().unwrap())
    }

    #[test]
    fn process_types_and_commands_become_a_shell_command() {
        assert_eq!(command_for(&["start", "web"]), Ok("node server.js --port $PORT".to_owned()));
        let missing = Err("unknown process type \"x\": expected one of web".to_owned());
        assert_eq!(command_for(&["start", "x"]), missing);
        assert_eq!(
            command_for(&["bash", "-c", "echo \"it's\" $HOME"]),
            Ok(r#"bash -c "echo \"it's\" "'$HOME'"#.to_owned())
        );
        assert_eq!(command_for(&["echo", ""]), Ok("echo ''".to_owned()));
        assert!(command_for(&[]).is_err());
    }

    #[test]
    fn the_shell_parses_quoted_words() {
        let words: Vec<OsString> =
            ["a b", "'", "\\'\"", "$(id)", "`x`", "~", "*", "new\nline", "ü"]
                .map(Into::into)
                .into();
        let text = format!("printf '%s\\0' {}", quote(&words).unwrap().into_string().unwrap());
        let output = Command::new("bash").args(["-c", &text]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let found: Vec<_> = printed.split_terminator('\0').map(OsString::from).collect();
        assert_eq!(found, words);
    }
}
