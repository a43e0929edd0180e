//! Combines the Procfile and the release information into process types and commands.

use crate::{Procfile, Release};

const FILE_SERVER: &str = "/runner/static";

/// A slug's process types and default environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlugInfo {
    procfile: Option<Procfile>,
    release: Release,
}

impl SlugInfo {
    /// A Procfile without process types is treated as missing.
    pub fn new(procfile: Option<Procfile>, release: Release) -> Self {
        let procfile = procfile.filter(|procfile| procfile.types().next().is_some());
        Self { procfile, release }
    }

    /// The Procfile's types, or the buildpack's defaults if there is no Procfile.
    pub fn process_types(&self) -> Vec<&str> {
        match &self.procfile {
            Some(procfile) => procfile.types().collect(),
            None => self.release.default_process_types.keys().map(String::as_str).collect(),
        }
    }

    pub fn command(&self, process_type: &str) -> Option<&str> {
        match &self.procfile {
            Some(procfile) => procfile.command(process_type),
            None => self.release.default_process_types.get(process_type).map(String::as_str),
        }
    }

    /// The types whose command is the platform's file server, with nothing that a shell would interpret.
    pub fn static_types(&self) -> Vec<&str> {
        let is_static = |command: &str| {
            command.split(' ').next() == Some(FILE_SERVER)
                && command.chars().all(|char| char.is_alphanumeric() || " /._-".contains(char))
        };
        let types = self.process_types().into_iter();
        types.filter(|name| self.command(name).is_some_and(is_static)).collect()
    }

    /// Default environment variables, which the app's own override.
    pub fn defaults(&self) -> impl Iterator<Item = (&str, &str)> {
        self.release.config_vars.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_call_of_the_file_server_is_static() {
        let procfile = Procfile::parse(
            "web: /runner/static\ndocs-web: /runner/static dist/docs index.html\n\
             list: /runner/static & exit 1\nother: /runner/statics\nnode: node /runner/static\n",
        );
        let info = SlugInfo::new(Some(procfile), Release::default());
        assert_eq!(info.static_types(), ["web", "docs-web"]);
    }

    #[test]
    fn a_procfile_hides_the_default_types() {
        let release = Release::parse("default_process_types: {web: default, rake: r}").unwrap();
        let without = SlugInfo::new(None, release.clone());
        assert_eq!(without.process_types(), ["rake", "web"]);
        assert_eq!(without.command("web"), Some("default"));
        let with = SlugInfo::new(Some(Procfile::parse("worker: w\nweb: own\n")), release);
        assert_eq!(with.process_types(), ["worker", "web"]);
        assert_eq!(with.command("web"), Some("own"));
        assert_eq!(with.command("rake"), None);
        let empty = SlugInfo::new(Some(Procfile::parse("# later\n")), without.release.clone());
        assert_eq!(empty.process_types(), ["rake", "web"]);
    }
}
