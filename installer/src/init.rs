//! `flynn-host init`: writes the daemon's configuration file.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use serde::Serialize as _;
use serde_json::{Map, Value};

use crate::CONFIG_FILE;

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Comma-separated IP addresses of all initial hosts (the same list on each), or of some members of a
    /// cluster to join.
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
    /// IP address at which other hosts reach this host.
    #[arg(long)]
    external_ip: Option<Ipv4Addr>,
    /// Path of the configuration file.
    #[arg(long, default_value = CONFIG_FILE)]
    file: PathBuf,
}

/// Writes the configuration file.
pub fn run(args: &InitArgs) -> anyhow::Result<()> {
    let write = |text: &[u8]| {
        std::fs::create_dir_all(args.file.parent().unwrap_or(Path::new("/")))?;
        kit_atomic_file::replace(&args.file, text, 0o644)
    };
    write(&text(args)?).with_context(|| format!("cannot write {}", args.file.display()))
}

pub(crate) fn config_path() -> PathBuf {
    PathBuf::from(std::env::var_os("FLYNN_HOST_CONFIG").unwrap_or(CONFIG_FILE.into()))
}

/// The daemon's configuration file with its fields, which are empty if it does not exist.
fn read() -> anyhow::Result<(PathBuf, Map<String, Value>)> {
    let path = config_path();
    let fields = match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Map::new()),
        read => read.and_then(|text| Ok(serde_json::from_slice(&text)?)),
    };
    let fields = fields.with_context(|| format!("cannot read {}", path.display()))?;
    Ok((path, fields))
}

fn args_of(fields: &Map<String, Value>) -> Vec<String> {
    let args = fields.get("args").and_then(Value::as_array).into_iter().flatten();
    args.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The arguments that the daemon appends to its command line. The daemon itself reports a damaged file.
pub(crate) fn configured_args() -> Vec<String> {
    read().map(|(_, fields)| args_of(&fields)).unwrap_or_default()
}

/// Sets the daemon's address and peers in its configuration file, and keeps its other options.
pub(crate) fn set_peers(external_ip: Ipv4Addr, peers: &[Ipv4Addr]) -> anyhow::Result<()> {
    change_args(|args| with_peers(args, external_ip, peers))
}

/// Appends arguments to those in the configuration file, unless it has them.
pub(crate) fn add_args(new: &[String]) -> anyhow::Result<()> {
    if new.is_empty() || configured_args().windows(new.len()).any(|args| args == new) {
        return Ok(());
    }
    change_args(|args| [&args, new].concat())
}

fn change_args(change: impl FnOnce(Vec<String>) -> Vec<String>) -> anyhow::Result<()> {
    let (path, mut fields) = read()?;
    fields.insert("args".to_owned(), change(args_of(&fields)).into());
    let text = format!("{:#}\n", Value::Object(fields));
    std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))
        .and_then(|()| kit_atomic_file::replace(&path, text.as_bytes(), 0o644))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn with_peers(args: Vec<String>, external_ip: Ipv4Addr, peers: &[Ipv4Addr]) -> Vec<String> {
    let peers: Vec<_> = peers.iter().map(ToString::to_string).collect();
    let options = [("--external-ip", external_ip.to_string()), ("--peer-ips", peers.join(","))];
    let (mut old, mut new) = (args.into_iter(), Vec::new());
    while let Some(word) = old.next() {
        if options.iter().all(|(name, _)| word.split('=').next() != Some(name)) {
            new.push(word);
        } else if !word.contains('=') {
            old.next();
        }
    }
    new.extend(options.into_iter().flat_map(|(name, value)| [name.to_owned(), value]));
    new
}

/// The file's contents, indented with tabs.
fn text(args: &InitArgs) -> anyhow::Result<Vec<u8>> {
    let mut words = Vec::new();
    if let Some(ip) = args.external_ip {
        words.extend(["--external-ip".to_owned(), ip.to_string()]);
    }
    if !args.peer_ips.is_empty() {
        let ips: Vec<_> = args.peer_ips.iter().map(ToString::to_string).collect();
        words.extend(["--peer-ips".to_owned(), ips.join(",")]);
    }
    let mut file = Map::new();
    if !words.is_empty() {
        file.insert("args".to_owned(), words.into());
    }
    let mut text = Vec::new();
    let form = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    let mut out = serde_json::Serializer::with_formatter(&mut text, form);
    Value::Object(file).serialize(&mut out)?;
    text.push(b'\n');
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Whole {
        #[command(flatten)]
        args: InitArgs,
    }

    #[test]
    fn setting_peers_keeps_other_options() {
        let old = "--peer-ips 192.0.2.9 --tags a=b --external-ip=192.0.2.9 --isolate-apps";
        let ips = [1, 2].map(|number| Ipv4Addr::new(192, 0, 2, number));
        assert_eq!(
            with_peers(old.split(' ').map(str::to_owned).collect(), ips[1], &ips).join(" "),
            "--tags a=b --isolate-apps --external-ip 192.0.2.2 --peer-ips 192.0.2.1,192.0.2.2"
        );
    }

    fn written(flags: &[&str]) -> String {
        let flags = ["init"].iter().chain(flags);
        String::from_utf8(text(&Whole::parse_from(flags).args).unwrap()).unwrap()
    }

    #[test]
    fn the_file_holds_the_daemons_arguments() {
        assert_eq!(written(&[]), "{}\n");
        let flags = ["--peer-ips", "192.0.2.1,192.0.2.2", "--external-ip", "192.0.2.1"];
        assert_eq!(
            written(&flags),
            "{\n\t\"args\": [\n\t\t\"--external-ip\",\n\t\t\"192.0.2.1\",\n\t\t\"--peer-ips\",\n\t\t\
             \"192.0.2.1,192.0.2.2\"\n\t]\n}\n"
        );
    }
}
