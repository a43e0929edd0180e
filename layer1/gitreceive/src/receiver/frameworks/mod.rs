//! What a Rails or Laravel app needs before it starts, whether a buildpack or its Dockerfile builds it.

mod rails_databases;
mod secret;

use std::collections::BTreeMap;
use std::path::Path;

use controller_api::files;
use slug::{AppJson, Variable};

use super::method::Method;
use super::{Order, Target};
use crate::source::Source;

/// The longest file that is read, in bytes.
const MAX_LENGTH: u64 = 1 << 20;

/// The pushed source and the app's configuration.
struct Project<'a> {
    source: &'a Source,
    method: &'a Method,
    /// The variables of the app and its process types.
    env: BTreeMap<String, String>,
    /// The variables that `app.json` requires the user to set.
    required: Vec<&'a str>,
    /// The paths of the files that are mounted in the app's jobs.
    mounted: Vec<&'a str>,
}

impl Project<'_> {
    fn has_file(&self, name: &str) -> bool {
        self.source.has_file(&self.env, Path::new(name)) == Some(true)
    }

    /// A missing or unreadable file is empty. The framework reports the latter itself.
    fn read(&self, name: &str) -> String {
        let bytes = self.source.read_file(&self.env, name, MAX_LENGTH).ok().flatten();
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }

    /// The name of the framework's environment, which `variable` selects.
    fn environment(&self, variable: &str) -> &str {
        self.env.get(variable).map_or("production", String::as_str)
    }
}

/// Adds the framework's secret to the order of a new app. Returns lines for the user who pushes.
pub(super) fn apply(
    source: &Source,
    method: &Method,
    app_json: &AppJson,
    target: &Target,
    order: &mut Order,
) -> Vec<String> {
    let release = target.release.as_ref();
    let processes = release.iter().flat_map(|release| release.processes.values());
    let mut env = BTreeMap::from_iter(processes.flat_map(|process| process.env.clone()));
    env.extend(order.env_on(release));
    let required = app_json
        .env
        .iter()
        .filter(|(_, variable)| matches!(variable, Variable::Unset { required: true, .. }))
        .map(|(name, _)| name.as_str())
        .collect();
    let declared = app_json.files.keys().map(String::as_str);
    let mounted = release.into_iter().flat_map(files::paths).chain(declared).collect();
    let project = Project { source, method, env, required, mounted };
    if project.has_file("Gemfile") && project.has_file("config/application.rb") {
        let mut lines = secret::apply(&secret::rails(&project), &project, target, order);
        lines.extend(rails_databases::warning(&project, &target.app.name));
        lines
    } else if project.has_file("artisan") && project.has_file("composer.json") {
        secret::apply(&secret::laravel(&project), &project, target, order)
    } else {
        Vec::new()
    }
}
