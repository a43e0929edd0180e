//! Makes the new cluster known to this user's `flynn`, and waits until its controller answers. The commands of
//! `flynn` run in this process, so that no process list shows the key.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use cli::{Environment, Streams};

use super::settings::Settings;

/// How long router, controller and database may take after a crash.
const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);

/// What a client needs to know.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cluster {
    pin: String,
    /// With the port, unless that is 443.
    domain: String,
    key: String,
}

impl Cluster {
    /// Reads the bootstrap's last line: `flynn cluster add -p PIN default DOMAIN KEY`.
    pub(super) fn of_line(line: &str, settings: &Settings) -> anyhow::Result<Self> {
        let words: Vec<_> = line.split(' ').collect();
        let [.., pin, _, domain, key] = words[..] else { bail!("the bootstrap names no cluster") };
        let port = settings.https_port.to_string();
        let domain = if port == "443" { domain.to_owned() } else { format!("{domain}:{port}") };
        Ok(Self { pin: pin.to_owned(), domain, key: key.to_owned() })
    }

    /// The command for other machines.
    pub(super) fn line(&self) -> String {
        format!("flynn cluster add -p {} default {} {}", self.pin, self.domain, self.key)
    }
}

/// Adds the cluster under the name of an earlier run, or one that is not used yet, and returns the name.
pub(super) async fn configure(cluster: &Cluster, data_dir: &Path) -> anyhow::Result<String> {
    let mut environment = Environment::of_process();
    // Some programs that set up machines start others without it.
    environment.home.get_or_insert_with(|| "/root".into());
    environment.program.set_file_name("flynn");
    let name_file = data_dir.join("cluster");
    let name = match fs::read_to_string(&name_file) {
        Ok(name) => name.trim().to_owned(),
        Err(_) => unused_name(&environment),
    };
    let add =
        ["cluster", "add", "-f", "-d", "-p", &cluster.pin, &name, &cluster.domain, &cluster.key];
    // The controller is asked for its certificate only when git is configured.
    flynn(&environment, &[&add[..], &["--no-git"]].concat()).await.map_err(anyhow::Error::msg)?;
    until_it_answers(&environment, &name).await?;
    if environment.find_program("git").is_some() {
        flynn(&environment, &add).await.map_err(anyhow::Error::msg)?;
    }
    fs::write(name_file, format!("{name}\n")).context("cannot keep the cluster's name")?;
    Ok(name)
}

fn unused_name(environment: &Environment) -> String {
    let default = || environment.home.as_deref().map(|home| home.join(".flynnrc"));
    let path = environment.flynnrc.clone().or_else(default);
    let known = path.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
    let is_used = known.lines().any(|line| line.trim() == "Name = \"default\"");
    if is_used { "local" } else { "default" }.to_owned()
}

async fn until_it_answers(environment: &Environment, name: &str) -> anyhow::Result<()> {
    let give_up = Instant::now() + TIMEOUT;
    while let Err(said) = flynn(environment, &["-c", name, "apps"]).await {
        if Instant::now() >= give_up {
            bail!("the controller does not answer: {said}; flynn-host doctor says more");
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Runs a command of `flynn`; fails with what it said.
async fn flynn(environment: &Environment, words: &[&str]) -> Result<(), String> {
    let (mut out, mut err, mut input) = (Vec::new(), Vec::new(), std::io::empty());
    let streams = Streams { out: &mut out, err: &mut err, input: &mut input };
    let words = words.iter().map(|word| (*word).to_owned()).collect();
    match cli::run(words, environment, streams).await {
        0 => Ok(()),
        _ => Err(String::from_utf8_lossy(&err).trim().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_for_other_machines_has_the_port() {
        let mut settings = Settings::load(Path::new("/nowhere")).unwrap();
        let line = "flynn cluster add -p PIN default a.example KEY";
        assert_eq!(Cluster::of_line(line, &settings).unwrap().line(), line);
        settings.https_port.replace_with(Some("8443".to_owned()));
        let cluster = Cluster::of_line(line, &settings).unwrap();
        assert_eq!(cluster.line(), "flynn cluster add -p PIN default a.example:8443 KEY");
        assert!(Cluster::of_line("flynn", &settings).is_err());
    }
}
