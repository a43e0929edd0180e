//! Generates `SECRET_KEY_BASE` for Rails and `APP_KEY` for Laravel.
//!
//! The variable overrides every other source of the secret, and a new secret invalidates sessions and encrypted data.
//! It is therefore generated only for an app that has no code yet and no such source. Every release with code then has
//! it, so a rollback keeps it too.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::Project;
use crate::receiver::app_json::{self, printable};
use crate::receiver::method::Method;
use crate::receiver::{Order, Target};

const SECRET_KEY_BASE: &str = "SECRET_KEY_BASE";
const RAILS_MASTER_KEY: &str = "RAILS_MASTER_KEY";
const APP_KEY: &str = "APP_KEY";

/// A framework's secret, and where an app may already have it.
pub(super) struct Secret {
    name: &'static str,
    value: String,
    /// A shell expression with which users generate a value.
    expression: String,
    /// Each of these provides the secret.
    variables: &'static [&'static str],
    /// Files whose whole content is a key.
    key_files: Vec<String>,
    /// Files that may assign one of the variables, or the setting of the same name.
    setting_files: Vec<String>,
    /// A file in which the app has replaced the framework's way of reading the secret.
    custom_file: Option<&'static str>,
    /// Printed after the secret is generated.
    hint: Option<&'static str>,
}

pub(super) fn rails(project: &Project<'_>) -> Secret {
    let environment = project.environment("RAILS_ENV");
    let credentials = format!("config/credentials/{environment}");
    let has_credentials = project.has_file("config/credentials.yml.enc")
        || project.has_file(&format!("{credentials}.yml.enc"));
    Secret {
        name: SECRET_KEY_BASE,
        value: app_json::secret(),
        expression: "$(openssl rand -hex 64)".to_owned(),
        variables: &[SECRET_KEY_BASE, RAILS_MASTER_KEY],
        key_files: vec![
            format!("{credentials}.key"),
            "config/master.key".to_owned(),
            "config/secrets.yml.key".to_owned(),
        ],
        setting_files: vec![
            ".env".to_owned(),
            format!(".env.{environment}"),
            "config/application.rb".to_owned(),
            "config/application.yml".to_owned(),
            format!("config/environments/{environment}.rb"),
            "config/initializers/secret_token.rb".to_owned(),
            "config/secrets.yml".to_owned(),
        ],
        custom_file: None,
        hint: has_credentials.then_some(
            "It overrides the secret in the credentials. To use that one, set RAILS_MASTER_KEY and then unset SECRET_KEY_BASE",
        ),
    }
}

pub(super) fn laravel(project: &Project<'_>) -> Secret {
    const CONFIG: &str = "config/app.php";
    let config = project.read(CONFIG).replace('"', "'").replace([' ', '\t'], "");
    let setting = |name: &str| {
        let prefix = format!("'{name}'=>");
        config.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default()
    };
    let length = if setting("cipher").contains("-128-") { 16 } else { 32 };
    let key = setting("key");
    // The first release of Laravel 5 had a placeholder as the fallback.
    let stock = ["env('APP_KEY')", "env('APP_KEY','')", "env('APP_KEY','SomeRandomString')"];
    let is_stock = key.is_empty() || stock.iter().any(|stock| key.starts_with(stock));
    Secret {
        name: APP_KEY,
        value: format!("base64:{}", BASE64_STANDARD.encode(&rand::random::<[u8; 32]>()[..length])),
        expression: format!("base64:$(openssl rand -base64 {length})"),
        variables: &[APP_KEY],
        key_files: Vec::new(),
        setting_files: vec![".env".to_owned(), format!(".env.{}", project.environment("APP_ENV"))],
        custom_file: (!is_stock).then_some(CONFIG),
        hint: None,
    }
}

/// Adds the secret to the order if the app is new and has none. Returns lines for the user who pushes.
pub(super) fn apply(
    secret: &Secret,
    project: &Project<'_>,
    target: &Target,
    order: &mut Order,
) -> Vec<String> {
    let Secret { name, expression, .. } = secret;
    let is_set = |name: &&str| project.env.contains_key(*name) || project.required.contains(name);
    if secret.variables.iter().any(is_set) {
        return Vec::new();
    }
    let command = format!("flynn -a {} env set {name}={expression}", target.app.name);
    match (find_file(secret, project), target.is_new()) {
        (Some(_), false) => Vec::new(),
        (Some(file), true) => vec![format!(
            "       Not generating {name}, because {} may provide it. If it does not: {command}",
            printable(&file)
        )],
        (None, false) => vec![format!(
            "       {name} is not set, and only a first push generates it. If the app has no other secret: {command}"
        )],
        (None, true) => {
            order.defaults.insert((*name).to_owned(), secret.value.clone());
            let line = format!("       Generated {name}, which is stored as a variable of the app");
            [line].into_iter().chain(secret.hint.map(|hint| format!("       {hint}"))).collect()
        }
    }
}

/// The mounted or committed file that provides the secret.
fn find_file(secret: &Secret, project: &Project<'_>) -> Option<String> {
    let Secret { key_files, setting_files, variables, .. } = secret;
    let mut names = key_files.iter().chain(setting_files);
    let is_mounted =
        |name: &&String| project.mounted.iter().any(|path| path.ends_with(&format!("/{name}")));
    if let Some(name) = names.find(is_mounted) {
        return Some(name.clone());
    }
    let has_value = |text: &str| variables.iter().any(|variable| assigns(text, variable));
    let (startup_file, startup_text, ignored) = match project.method {
        Method::Dockerfile(path) => {
            (path.as_str(), dockerfile_env(&project.read(path)), project.read(".dockerignore"))
        }
        Method::Buildpack | Method::Image(_) => {
            (".profile", project.read(".profile"), String::new())
        }
    };
    let keys = key_files.iter().filter(|name| project.has_file(name));
    let settings = setting_files.iter().filter(|name| has_value(&project.read(name)));
    let committed = keys.chain(settings).find(|name| !is_ignored(&ignored, name));
    let startup = has_value(&startup_text).then_some(startup_file);
    committed.map(String::as_str).or(startup).or(secret.custom_file).map(str::to_owned)
}

/// Whether shell, Ruby or YAML text gives `variable`, in any case, a value that does not come from the variable itself.
/// If one assignment reads it, the others are for development and tests.
fn assigns(text: &str, variable: &str) -> bool {
    let values = text.lines().filter_map(|line| {
        let line = line.split_once('#').map_or(line, |(code, _)| code);
        let (_, value) = line.split_at_checked(assignment_end(line, variable)?)?;
        Some(value.trim_matches(|char: char| char.is_whitespace() || "\"'".contains(char)))
    });
    let values = Vec::from_iter(values.filter(|value| !value.is_empty()));
    !values.is_empty() && !values.iter().any(|value| value.contains(variable))
}

/// The position after the `=` or `:` of a line that assigns `variable`.
fn assignment_end(line: &str, variable: &str) -> Option<usize> {
    // Without a space, a colon is part of a Ruby constant or symbol.
    let position = line.find('=').into_iter().chain(line.find(": ")).min()?;
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && char != '_';
    let name = line.get(..position)?.rsplit(is_separator).find(|word| !word.is_empty())?;
    name.eq_ignore_ascii_case(variable).then_some(position + 1)
}

/// The assignments of a Dockerfile's `ENV` instructions, one per line.
fn dockerfile_env(dockerfile: &str) -> String {
    let joined = dockerfile.replace("\r\n", "\n").replace("\\\n", " ");
    let mut assignments = Vec::new();
    for line in joined.lines() {
        let mut words = line.split_whitespace();
        if words.next().is_some_and(|instruction| instruction.eq_ignore_ascii_case("ENV")) {
            let separator = if line.contains('=') { "\n" } else { "=" };
            assignments.push(Vec::from_iter(words).join(separator));
        }
    }
    assignments.join("\n")
}

/// Whether a `.dockerignore` excludes the file. Only patterns with at most one `*` are understood.
fn is_ignored(dockerignore: &str, name: &str) -> bool {
    let last_match = dockerignore.lines().map(str::trim).rfind(|line| {
        let pattern = line.trim_start_matches(['!', '/']);
        match pattern.split_once('*') {
            Some((start, end)) => name
                .strip_prefix(start)
                .and_then(|rest| rest.strip_suffix(end))
                .is_some_and(|middle| !middle.contains('/')),
            None => pattern == name,
        }
    });
    last_match.is_some_and(|line| !line.starts_with('!'))
}
