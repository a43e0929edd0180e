//! The extensions that apps may create in their own databases. PostgreSQL requires a superuser for extensions
//! whose control file does not mark them as trusted.

use std::fs;
use std::io;
use std::path::Path;

/// Extensions that give an app no access beyond its own database. `dblink` and `postgres_fdw` are excluded,
/// because they open connections from the server's network.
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

/// Extensions with tables that are part of an app's dumps, so that their creator must be able to write them.
const WRITABLE_TABLES: [(&str, &str); 2] = [
    ("postgis", "@extschema@.spatial_ref_sys"),
    ("postgis_topology", "topology.topology, topology.layer"),
];

/// Marks the safe extensions in `folder` as trusted. Missing ones are skipped.
pub(crate) fn trust(folder: &Path) -> io::Result<()> {
    for name in SAFE_EXTENSIONS {
        let path = folder.join(format!("{name}.control"));
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        if !text.lines().any(is_trusted) {
            fs::write(&path, format!("{}\ntrusted = true\n", text.trim_end()))?;
        }
        if let Some((_, tables)) = WRITABLE_TABLES.iter().find(|(extension, _)| *extension == name)
            && let Some(version) = text.lines().find_map(default_version)
        {
            grant(&folder.join(format!("{name}--{version}.sql")), tables)?;
        }
    }
    Ok(())
}

/// Lets an extension's creator write its tables, by a line at the end of the extension's script, in which
/// PostgreSQL replaces `@extowner@` by the creator's name.
fn grant(script: &Path, tables: &str) -> io::Result<()> {
    let line = format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO @extowner@;\n");
    let text = match fs::read_to_string(script) {
        // The extension is packaged differently: its tables stay read-only for apps.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text?,
    };
    if !text.ends_with(&line) {
        fs::write(script, format!("{text}\n{line}"))?;
    }
    Ok(())
}

fn is_trusted(line: &str) -> bool {
    setting(line) == Some(("trusted", "true"))
}

fn default_version(line: &str) -> Option<&str> {
    setting(line).filter(|(name, _)| *name == "default_version").map(|(_, version)| version)
}

fn setting(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    Some((name.trim(), value.trim().trim_matches('\'')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safe_extensions_are_trusted_once_and_others_stay() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        let text = "comment = 'statistics'\nrelocatable = true";
        fs::write(file("pg_stat_statements.control"), text).unwrap();
        fs::write(file("dblink.control"), text).unwrap();
        for _ in 0..2 {
            trust(folder.path()).unwrap();
        }
        let changed = fs::read_to_string(file("pg_stat_statements.control")).unwrap();
        assert_eq!(changed, format!("{text}\ntrusted = true\n"));
        assert_eq!(fs::read_to_string(file("dblink.control")).unwrap(), text);
    }

    #[test]
    fn the_creator_of_an_extension_may_fill_its_tables() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        fs::write(file("postgis.control"), "default_version = '3.5.2'\n").unwrap();
        fs::write(file("postgis--3.5.2.sql"), "CREATE TABLE spatial_ref_sys();").unwrap();
        for _ in 0..2 {
            trust(folder.path()).unwrap();
        }
        let script = fs::read_to_string(file("postgis--3.5.2.sql")).unwrap();
        let last = script.strip_prefix("CREATE TABLE spatial_ref_sys();\n").unwrap();
        let rights =
            "GRANT SELECT, INSERT, UPDATE, DELETE ON @extschema@.spatial_ref_sys TO @extowner@;\n";
        assert_eq!(last, rights);
    }
}
