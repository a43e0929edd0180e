//! The version of an engine's server, and the major version to which a volume is pinned.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

/// The file on a volume with the major version of its data.
const PIN_FILE: &str = "major_version";

/// The version of a server's program, such as `11.8.3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    numbers: Vec<u32>,
    /// How many of the numbers are the major version: one for PostgreSQL, two for MariaDB.
    major_length: usize,
}

impl Version {
    /// Runs a server with `--version`. Blocks.
    pub fn read(server: &mut Command, major_length: usize) -> io::Result<Self> {
        let name = server.get_program().to_string_lossy().into_owned();
        let output = server.arg("--version").output();
        let output =
            output.map_err(|error| io::Error::other(format!("cannot run {name}: {error}")))?;
        Self::parse(&String::from_utf8_lossy(&output.stdout), major_length).ok_or_else(|| {
            let (status, stderr) = (output.status, String::from_utf8_lossy(&output.stderr));
            io::Error::other(format!("{name} printed no version ({status}): {}", stderr.trim()))
        })
    }

    /// Finds the first word of `text` that is a version.
    pub fn parse(text: &str, major_length: usize) -> Option<Self> {
        text.split_whitespace().find_map(|word| {
            let digits = word.trim_start_matches(['v', '=']).split('-').next()?;
            let numbers: Vec<u32> =
                digits.split('.').map(|part| part.parse().ok()).collect::<Option<_>>()?;
            (numbers.len() > major_length).then_some(Self { numbers, major_length })
        })
    }

    pub fn major(&self) -> String {
        dotted(&self.numbers[..self.major_length])
    }

    /// Whether this is a later release of the same major version.
    pub fn is_update_of(&self, other: &Self) -> bool {
        self.major() == other.major() && self.numbers > other.numbers
    }

    /// Fails unless this is the major version that the server was created with, if it has one.
    pub fn require(&self, major: Option<&str>) -> io::Result<()> {
        match major {
            Some(major) if major != self.major() => Err(io::Error::other(format!(
                "the server is pinned to version {major}, but its image has {self}: roll back to its previous \
                 release, and move the databases to a server of the new version"
            ))),
            _ => Ok(()),
        }
    }

    /// Records the major version on a volume, or fails if the volume has another. No server may open the data before:
    /// a newer one would convert it, and the older one could not read it again.
    pub fn pin(&self, volume: &Path) -> io::Result<()> {
        let file = volume.join(PIN_FILE);
        match fs::read_to_string(&file) {
            Ok(major) => self.require(Some(major.trim())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // An existing server must be able to start on a full disk.
                if let Err(error) = kit_atomic_file::replace(&file, self.major().as_bytes(), 0o644)
                {
                    tracing::warn!(%error, "cannot record the major version on the volume");
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&dotted(&self.numbers))
    }
}

fn dotted(numbers: &[u32]) -> String {
    numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mariadb(text: &str) -> Version {
        Version::parse(text, 2).unwrap()
    }

    #[test]
    fn the_output_of_each_engine_is_parsed() {
        for (output, major_length, full, major) in [
            ("postgres (PostgreSQL) 17.12 (Debian 17.12-0+deb13u1)", 1, "17.12", "17"),
            ("/1.2.3/mariadbd  Ver 11.8.3-MariaDB-0+deb13u1 for debian", 2, "11.8.3", "11.8"),
            ("Valkey server v=8.1.1 sha=00000000:0 bits=64", 1, "8.1.1", "8"),
            ("db version v8.0.23\nBuild Info: {", 2, "8.0.23", "8.0"),
        ] {
            let version = Version::parse(output, major_length).unwrap();
            assert_eq!((version.to_string(), version.major()), (full.into(), major.into()));
        }
        assert_eq!(Version::parse("usage: server 2", 1), None);
    }

    #[test]
    fn a_volume_accepts_only_its_first_major_version() {
        let volume = tempfile::tempdir().unwrap();
        for version in ["11.8.3", "11.8.10", "11.8.2"] {
            mariadb(version).pin(volume.path()).unwrap();
        }
        for version in ["12.3.1", "11.9.0", "10.11.8"] {
            let error = mariadb(version).pin(volume.path()).unwrap_err().to_string();
            assert!(error.contains(&format!("version 11.8, but its image has {version}")));
        }
    }

    #[test]
    fn an_update_stays_within_the_major_version() {
        let is_update = |text| mariadb(text).is_update_of(&mariadb("11.8.9"));
        assert_eq!(
            ["11.8.10", "11.8.9", "11.8.2", "12.0.1"].map(is_update),
            [true, false, false, false]
        );
    }
}
