//! Questions to an operator at a terminal.

use std::io::{BufRead as _, IsTerminal as _};

use anyhow::bail;
use operator::say;

use super::InstallArgs;
use super::settings::{Choice, Settings};

/// Asks for what neither options nor an existing platform state.
pub(super) fn settings(settings: &mut Settings, args: &InstallArgs) -> anyhow::Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!(
            "there is no terminal to ask at: give --yes, and --domain if it is not {}",
            settings.domain
        );
    }
    if !settings.is_new {
        return Ok(());
    }
    for (choice, given, question) in [
        (&mut settings.domain, &args.domain, "Domain of the platform"),
        (&mut settings.http_port, &args.http_port, "Port for HTTP"),
        (&mut settings.https_port, &args.https_port, "Port for HTTPS"),
        (&mut settings.email, &args.email, "E-mail address for the certificate authority, if any"),
    ] {
        if given.is_none() {
            ask(choice, question)?;
        }
    }
    Ok(())
}

fn ask(choice: &mut Choice, question: &str) -> anyhow::Result<()> {
    say(&format!("{question} [{choice}]: "));
    choice.replace_with(Some(line()?).filter(|answer| !answer.is_empty()));
    Ok(())
}

/// Shows what will be done; anything but yes ends the program.
pub(super) fn agreement(plan: &str) -> anyhow::Result<()> {
    say(&format!("{plan}Go on? [Y/n] "));
    match line()?.to_ascii_lowercase().as_str() {
        "" | "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}

/// A line without its end and spaces around it.
fn line() -> anyhow::Result<String> {
    let mut line = String::new();
    if std::io::stdin().lock().read_line(&mut line)? == 0 {
        bail!("nothing was changed: the input has ended");
    }
    Ok(line.trim().to_owned())
}
