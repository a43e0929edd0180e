//! Lets apps create extensions that PostgreSQL reserves for superusers. See docs/adr/0015-extensions.md.
//!
//! The script of a trusted extension runs as the superuser, and an object in the app's schema can capture a name that
//! the script uses. These scripts were not written for that, so none of them is ever trusted as it is: the control
//! file points to a directory of wrapped copies, which run in schemas that the app cannot write to.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::path::Path;

/// Extensions that give an app no access beyond its own database.
const SAFE_EXTENSIONS: [&str; 10] = [
    "earthdistance",
    "pg_prewarm",
    "pg_stat_statements",
    "pgrouting",
    "pgrowlocks",
    "pgstattuple",
    "postgis",
    "postgis_raster",
    "postgis_topology",
    "vector",
];

/// Extensions for a team's server only. The first two open connections from the server's network, which on a shared
/// server reaches the platform. `pg_partman` runs statements that it builds from the app's tables.
const TEAM_EXTENSIONS: [&str; 3] = ["dblink", "postgres_fdw", "pg_partman"];

/// What the creator of an extension needs in order to use it, and to restore the tables that are part of its dumps.
const GRANTS: [(&str, &str); 8] = [
    ("dblink", "USAGE ON FOREIGN DATA WRAPPER dblink_fdw"),
    ("pg_partman", "SELECT, INSERT, UPDATE, DELETE ON @extschema@.part_config"),
    ("pg_partman", "SELECT, INSERT, UPDATE, DELETE ON @extschema@.part_config_sub"),
    ("pg_partman", "SELECT ON @extschema@.table_privs"),
    ("postgres_fdw", "USAGE ON FOREIGN DATA WRAPPER postgres_fdw"),
    ("postgis", "SELECT, INSERT, UPDATE, DELETE ON @extschema@.spatial_ref_sys"),
    ("postgis_topology", "SELECT, INSERT, UPDATE, DELETE ON topology.topology, topology.layer"),
    ("postgis_topology", "SELECT, UPDATE ON SEQUENCE topology.topology_id_seq"),
];

/// The subdirectory with the wrapped scripts.
const WRAPPED: &str = "flynn";
const INSTALL: &str = include_str!("extensions/install.sql");
const MOVE: &str = include_str!("extensions/move.sql");
const UPDATE: &str = include_str!("extensions/update.sql");

/// Makes the safe extensions in `directory` available to apps. Those that are not installed are skipped.
pub(crate) fn trust(directory: &Path, is_team_server: bool) -> io::Result<()> {
    reserve_for_superuser(&directory.join("pg_partman.control"))?;
    let wrapped = directory.join(WRAPPED);
    let settings = format!("directory = '{}'\ntrusted = true\n", wrapped.display());
    for name in
        SAFE_EXTENSIONS.into_iter().chain(TEAM_EXTENSIONS.into_iter().filter(|_| is_team_server))
    {
        let path = directory.join(format!("{name}.control"));
        let control = match fs::read_to_string(&path) {
            Ok(control) if control.ends_with(&settings) => continue,
            Ok(control) => control,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let scripts = Scripts::list(directory, name)?;
        let version = control.lines().find_map(default_version).unwrap_or_default();
        let Some(chain) = scripts.chain_to(version) else {
            tracing::error!(
                name,
                version,
                "apps cannot create an extension: no installation script"
            );
            continue;
        };
        fs::create_dir_all(&wrapped)?;
        let read = |versions: &str| fs::read_to_string(directory.join(file_name(name, versions)));
        let parts = chain.iter().map(|versions| read(versions)).collect::<io::Result<Vec<_>>>()?;
        fs::write(wrapped.join(file_name(name, version)), wrap(name, &parts.join("\n")))?;
        let guard = UPDATE.replace("@name@", name);
        for (from, to) in &scripts.updates {
            let versions = format!("{from}--{to}");
            fs::write(wrapped.join(file_name(name, &versions)), guard.clone() + &read(&versions)?)?;
        }
        fs::write(&path, format!("{}\n{settings}", control.trim_end()))?;
    }
    Ok(())
}

/// A script that runs as the app could call the app's code, which could then give the superuser's `pg_dump` a condition
/// to run (`pg_extension_config_dump`). So the app never runs a script itself.
fn reserve_for_superuser(control: &Path) -> io::Result<()> {
    match fs::read_to_string(control) {
        Ok(text) => fs::write(control, text.replace("superuser = false", "superuser = true")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn file_name(name: &str, versions: &str) -> String {
    format!("{name}--{versions}.sql")
}

/// The versions for which an extension has scripts.
#[derive(Debug, Default)]
struct Scripts {
    installs: Vec<String>,
    updates: Vec<(String, String)>,
}

impl Scripts {
    fn list(directory: &Path, name: &str) -> io::Result<Self> {
        let (mut scripts, prefix) = (Self::default(), format!("{name}--"));
        for entry in fs::read_dir(directory)? {
            let file = entry?.file_name().to_string_lossy().into_owned();
            let versions = file.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(".sql"));
            let Some(versions) = versions else { continue };
            match versions.split_once("--") {
                Some((from, to)) => scripts.updates.push((from.to_owned(), to.to_owned())),
                None => scripts.installs.push(versions.to_owned()),
            }
        }
        Ok(scripts)
    }

    /// The shortest sequence of scripts that installs `version`, such as `1.0`, `1.0--1.1`.
    fn chain_to(&self, version: &str) -> Option<Vec<String>> {
        let mut chains: BTreeMap<&str, Vec<String>> =
            self.installs.iter().map(|start| (start.as_str(), vec![start.clone()])).collect();
        let mut queue: VecDeque<&str> = chains.keys().copied().collect();
        while let Some(reached) = queue.pop_front() {
            for (from, to) in self.updates.iter().filter(|(from, _)| from == reached) {
                if !chains.contains_key(to.as_str()) {
                    let mut chain = chains[reached].clone();
                    chain.push(format!("{from}--{to}"));
                    chains.insert(to, chain);
                    queue.push_back(to);
                }
            }
        }
        chains.remove(version)
    }
}

/// The installation script that apps run. PostgreSQL replaces `@extowner@` with the creator's name.
fn wrap(name: &str, script: &str) -> String {
    let lines: Vec<&str> = script.lines().filter(|line| !extends_search_path(line)).collect();
    let mut script = lines.join("\n");
    for (_, grant) in GRANTS.iter().filter(|(extension, _)| *extension == name) {
        script += &format!("\nGRANT {grant} TO @extowner@;");
    }
    INSTALL.replace("@move@", MOVE).replace("@name@", name).replace("@script@", &script)
}

/// Whether `line` is the call in `postgis_topology` that builds SQL from the database's `search_path`, which the app
/// controls. The server's default search path includes `topology` instead.
fn extends_search_path(line: &str) -> bool {
    line.trim_start().starts_with("SELECT topology.AddToSearchPath(")
}

fn default_version(line: &str) -> Option<&str> {
    let (name, value) = line.split_once('=')?;
    (name.trim() == "default_version").then(|| value.trim().trim_matches('\''))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrapped_scripts_are_trusted() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| directory.path().join(name);
        let read = |name: &str| fs::read_to_string(file(name)).unwrap();
        let control = "default_version = '1.2'";
        for (name, text) in [
            ("dblink.control", control),
            ("dblink--1.2.sql", "first;"),
            ("pg_partman.control", "superuser = false"),
            ("vector.control", control),
            ("postgis_topology.control", control),
            ("postgis_topology--1.0.sql", "first;\nSELECT topology.AddToSearchPath('topology');"),
            ("postgis_topology--1.0--1.1.sql", "second;"),
            ("postgis_topology--1.1--1.2.sql", "third;"),
        ] {
            fs::write(file(name), text).unwrap();
        }
        for _ in 0..2 {
            trust(directory.path(), false).unwrap();
        }
        assert_eq!(read("dblink.control"), control);
        assert_eq!(read("pg_partman.control"), "superuser = true");
        assert_eq!(read("vector.control"), control, "it has no script to wrap");
        assert_eq!(
            read("postgis_topology.control"),
            format!("{control}\ndirectory = '{}'\ntrusted = true\n", file(WRAPPED).display())
        );
        let install = read("flynn/postgis_topology--1.2.sql");
        assert!(install.contains("\nfirst;\nsecond;\nthird;\nGRANT SELECT, "), "{install}");
        assert!(!file("flynn/postgis_topology--1.0.sql").exists());
        let update = read("flynn/postgis_topology--1.1--1.2.sql");
        assert!(update.contains("permission denied") && update.ends_with("\nthird;"), "{update}");
    }
}
