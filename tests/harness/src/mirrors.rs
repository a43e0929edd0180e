//! Selects the Debian mirrors from which system images are built.

use std::path::PathBuf;

const MAIN: &str = "http://deb.debian.org/debian";
const SECURITY: &str = "http://deb.debian.org/debian-security";
const CODENAMES: [&str; 3] = ["bookworm", "trixie", "forky"];

/// The URLs of Debian's main archive and of its security archive.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mirrors {
    pub(crate) main: String,
    security: String,
}

impl Mirrors {
    /// The mirrors in the environment, or else in this machine's apt sources, or else Debian's own.
    pub(crate) fn of_this_machine() -> Self {
        let mut files = vec![PathBuf::from("/etc/apt/sources.list")];
        if let Ok(entries) = std::fs::read_dir("/etc/apt/sources.list.d") {
            files.extend(entries.flatten().map(|entry| entry.path()));
        }
        files.sort();
        let texts: Vec<_> =
            files.iter().filter_map(|path| std::fs::read_to_string(path).ok()).collect();
        let found = Self::from_sources(&texts.join("\n\n"));
        Self {
            main: std::env::var("FLYNN_DEBIAN_MIRROR").unwrap_or(found.main),
            security: std::env::var("FLYNN_DEBIAN_SECURITY_MIRROR").unwrap_or(found.security),
        }
    }

    /// Reads both formats of apt sources. Third-party repositories often use Debian's codenames too, so a source counts
    /// only if it also has the `-updates` or `-security` suite.
    fn from_sources(text: &str) -> Self {
        let is_comment = |line: &&str| line.trim_start().starts_with('#');
        let text = text.lines().filter(|line| !is_comment(line)).collect::<Vec<_>>().join("\n");
        let one_line = text.lines().filter(|line| line.starts_with("deb "));
        let stanzas = text.split("\n\n").filter(|stanza| stanza.contains("URIs:"));
        let sources: Vec<_> = one_line.chain(stanzas).collect();
        let find = |suffix: &str| {
            let is_wanted =
                |word: &str| word.strip_suffix(suffix).is_some_and(|it| CODENAMES.contains(&it));
            let is_url = |word: &&str| word.starts_with("http://") || word.starts_with("https://");
            let matching = sources.iter().filter(|it| it.split_whitespace().any(is_wanted));
            matching.flat_map(|it| it.split_whitespace()).find(is_url)
        };
        Self {
            main: find("-updates").unwrap_or(MAIN).to_owned(),
            security: find("-security").unwrap_or(SECURITY).to_owned(),
        }
    }

    /// `HOST` or `HOST:PORT` of both archives.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &str> {
        [&self.main, &self.security].into_iter().filter_map(|url| url.split('/').nth(2))
    }

    /// The lines of `sources.list` for a suite with its updates.
    pub(crate) fn sources(&self, suite: &str) -> [String; 3] {
        [
            format!("deb {} {suite} main", self.main),
            format!("deb {} {suite}-updates main", self.main),
            format!("deb {} {suite}-security main", self.security),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_debian_archives_are_selected() {
        let others = "deb [signed-by=/k] https://download.example/linux/debian bookworm stable\n\
            deb http://archive.example/ubuntu noble-updates main\n\
            # deb http://old.example/debian bookworm-updates main\n\n\
            Types: deb\nURIs: mirror+file:///etc/apt/mirrors/debian.list\nSuites: bookworm-updates\n";
        let default = Mirrors { main: MAIN.to_owned(), security: SECURITY.to_owned() };
        assert_eq!(Mirrors::from_sources(others), default);
        assert_eq!(Vec::from_iter(default.hosts()), ["deb.debian.org"; 2]);

        let own = "Types: deb\nURIs: http://m.example/debian\nSuites: bookworm bookworm-updates\n\n\
            deb http://m.example/security bookworm-security main";
        assert_eq!(
            Mirrors::from_sources(&format!("{others}\n{own}")).sources("trixie"),
            [
                "deb http://m.example/debian trixie main",
                "deb http://m.example/debian trixie-updates main",
                "deb http://m.example/security trixie-security main",
            ]
        );
    }
}
