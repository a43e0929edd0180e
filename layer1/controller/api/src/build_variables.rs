//! The variables whose change takes effect only with a new build.

use std::collections::BTreeSet;

use kit_artifact::STATIC_TYPES_META;

use crate::{Client, Release};

/// Frameworks copy the variables with these prefixes into the build. Nuxt reads `NUXT_PUBLIC_*` at run time.
const EMBEDDED: [&str; 8] = [
    "EXPO_PUBLIC_",
    "GATSBY_",
    "NEXT_PUBLIC_",
    "NG_APP_",
    "PUBLIC_",
    "REACT_APP_",
    "VITE_",
    "VUE_APP_",
];
/// The prefixes of the variables that configure the build itself.
const SETTINGS: [&str; 4] = ["BUILDPACK_URL", "DOCKERFILE", "NPM_CONFIG_", "PROJECT_PATH"];

/// Tells which of an app's variables are usually read at build time. Builds do not get those of process types.
#[derive(Clone, Copy, Debug, Default)]
pub struct BuildVariables {
    /// Whether the web process is the file server, so that none of the site's code runs after the build.
    pub is_static_site: bool,
}

impl BuildVariables {
    /// If the release's slug cannot be read, only the names of variables decide.
    pub async fn load(client: &Client, release: &Release) -> Self {
        let slug = release.artifacts.last().filter(|_| release.is_slug());
        let Some(slug) = slug else { return Self::default() };
        let Ok(slug) = client.artifact(slug).await else { return Self::default() };
        let types = slug.meta.get(STATIC_TYPES_META).map_or("", String::as_str);
        Self { is_static_site: types.split(',').any(|name| name == "web") }
    }

    pub fn contains(self, name: &str) -> bool {
        self.is_static_site
            || EMBEDDED.iter().chain(&SETTINGS).any(|prefix| name.starts_with(prefix))
    }

    /// The names of those that differ between two releases.
    pub fn changed(self, old: &Release, new: &Release) -> Vec<String> {
        let names: BTreeSet<_> = old.env.keys().chain(new.env.keys()).collect();
        let changed = names.into_iter().filter(|name| old.env.get(*name) != new.env.get(*name));
        changed.filter(|name| self.contains(name)).cloned().collect()
    }
}
