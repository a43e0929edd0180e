//! Parses Heroku's `app.json`. Unsupported keys are collected so that the push can report them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cron::{self, CronEntry};
use crate::declarations::{FileEntry, RouteEntry, VolumeEntry};
use crate::healthchecks::{self, HttpCheck};

/// Each add-on may be a database server.
const MAX_ADDONS: usize = 16;

/// Descriptive keys, which are ignored without a warning.
const INFORMATION: [&str; 9] = [
    "$schema",
    "description",
    "keywords",
    "logo",
    "name",
    "repository",
    "success_url",
    "version",
    "website",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppJson {
    /// Variables that the app expects.
    pub env: BTreeMap<String, Variable>,
    /// How many processes of each type the first deployment starts.
    pub formation: BTreeMap<String, u32>,
    /// The health checks of process types.
    pub checks: BTreeMap<String, HttpCheck>,
    /// The stop timeouts of process types, in seconds.
    pub stop_timeouts: BTreeMap<String, u32>,
    /// The limits of process types, as `KIND=VALUE`.
    pub limits: BTreeMap<String, Vec<String>>,
    pub routes: Vec<RouteEntry>,
    /// Volumes by `TYPE:PATH`.
    pub volumes: BTreeMap<String, VolumeEntry>,
    /// Files of the repository, by their paths in jobs.
    pub files: BTreeMap<String, FileEntry>,
    /// The name of the deployment strategy.
    pub strategy: Option<String>,
    /// A command that runs once, after the first deployment.
    pub postdeploy: Option<String>,
    /// A command that runs before each deployment, like the process type `release` of a Procfile.
    pub release: Option<String>,
    /// Buildpacks in the order in which they run: URLs, or names such as `heroku/python`.
    pub buildpacks: Vec<String>,
    /// The stack. `container` selects a Dockerfile build.
    pub stack: Option<String>,
    /// Services that the first push creates.
    pub addons: Vec<Addon>,
    /// Commands that run on a schedule.
    pub cron: Vec<CronEntry>,
    /// Keys of the file that have no effect.
    pub ignored: Vec<String>,
}

/// An entry of `addons`: `NAME`, `NAME:PLAN`, or an object with that as `plan`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addon {
    /// The name without the plan.
    pub name: String,
    /// The value of `as` in upper case: the start of a variable's name.
    pub alias: Option<String>,
}

impl Addon {
    fn parse(entry: &Value) -> Option<Self> {
        let plan = entry.get("plan").unwrap_or(entry).as_str()?;
        let is_name = |name: &&str| {
            name.starts_with(|letter: char| letter.is_ascii_alphabetic())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
        };
        let alias = match entry.get("as").filter(|alias| !alias.is_null()) {
            Some(alias) => Some(alias.as_str().filter(is_name)?.to_ascii_uppercase()),
            None => None,
        };
        Some(Self { name: plan.split(':').next()?.to_owned(), alias })
    }
}

/// The valid add-ons, and the positions of the others. Those do not fail the push of an app that needs none of them.
fn addons(list: &Value) -> (Vec<Addon>, Vec<String>) {
    let (mut valid, mut ignored) = (Vec::new(), Vec::new());
    if !list.is_null() && !list.is_array() {
        ignored.push("addons".to_owned());
    }
    for (index, entry) in list.as_array().into_iter().flatten().enumerate() {
        if index == MAX_ADDONS {
            ignored.push(format!("addons after the first {MAX_ADDONS}"));
            break;
        }
        match Addon::parse(entry) {
            Some(addon) => valid.push(addon),
            None => ignored.push(format!("addons[{index}]")),
        }
    }
    (valid, ignored)
}

/// Where a variable's value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    /// A value given in the file.
    Value(String),
    /// A random secret, generated once per app.
    Secret,
    /// The user has to set it.
    Unset {
        required: bool,
        /// The description, which may be empty.
        description: String,
    },
}

/// A syntax or type error in an `app.json`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("app.json, line {line}: {reason}")]
pub struct AppJsonError {
    /// The line number, starting at 1.
    pub line: usize,
    pub reason: String,
}

impl AppJson {
    /// Parses the text of the file.
    ///
    /// # Errors
    /// If it is not JSON, or a supported key has an invalid value.
    pub fn parse(text: &str) -> Result<Self, AppJsonError> {
        let raw: Raw<'_> =
            serde_json::from_str(text).map_err(|error| AppJsonError::at(1, &error))?;
        let mut env = BTreeMap::new();
        for (name, value) in raw.env.unwrap_or_default() {
            env.insert(name.0, part::<RawVariable>(text, value)?.into());
        }
        let mut scripts = BTreeMap::new();
        for (name, value) in raw.scripts.unwrap_or_default() {
            scripts.insert(name, part::<RawScript>(text, value)?.command());
        }
        let buildpacks = raw.buildpacks.unwrap_or_default().into_iter();
        let buildpacks = buildpacks.map(|value| Ok(part::<RawBuildpack>(text, value)?.url()));
        let buildpacks = buildpacks.collect::<Result<_, AppJsonError>>()?;
        let mut script = |name| scripts.remove(name).filter(|text| !text.trim().is_empty());
        let (postdeploy, release) = (script("postdeploy"), script("release"));
        let unknown = raw.rest.into_keys().filter(|key| !INFORMATION.contains(&key.as_str()));
        let scripts = scripts.into_keys().map(|name| format!("scripts.{name}"));
        let formation = raw.formation.unwrap_or_default();
        let by_type = |field: fn(&RawCount) -> Option<u32>| {
            formation.iter().filter_map(|(name, raw)| Some((name.clone(), field(raw)?))).collect()
        };
        let (addons, mut invalid) = addons(&raw.addons);
        for (name, raw) in &formation {
            // Nearly every Heroku app states a dyno size.
            let unknown = raw.rest.keys().filter(|key| *key != "size");
            invalid.extend(unknown.map(|key| format!("formation.{name}.{key}")));
        }
        let checks = healthchecks::parse(&raw.healthchecks, &mut invalid);
        let cron = cron::parse(raw.cron.unwrap_or_default(), &mut invalid);
        Ok(Self {
            env,
            formation: by_type(|raw| raw.quantity),
            checks,
            stop_timeouts: by_type(|raw| raw.stop_timeout.map(|seconds| seconds.0)),
            limits: formation
                .into_iter()
                .filter_map(|(name, raw)| Some((name, raw.limits()?)))
                .collect(),
            routes: raw.routes.unwrap_or_default(),
            volumes: raw.volumes.unwrap_or_default(),
            files: raw.files.unwrap_or_default(),
            strategy: raw.deployment_strategy,
            postdeploy,
            release,
            buildpacks,
            stack: raw.stack,
            cron,
            addons,
            ignored: unknown.chain(scripts).chain(invalid).collect(),
        })
    }
}

/// Parses one value separately, because errors of untagged enums have no position.
fn part<'a, T: Deserialize<'a>>(text: &str, value: &'a RawValue) -> Result<T, AppJsonError> {
    serde_json::from_str(value.get()).map_err(|error| {
        let start = value.get().as_ptr().addr().saturating_sub(text.as_ptr().addr());
        let before = text.bytes().take(start).filter(|byte| *byte == b'\n').count();
        AppJsonError::at(before + 1, &error)
    })
}

impl AppJsonError {
    /// Converts an error in a fragment that starts at `first_line` of the file.
    fn at(first_line: usize, error: &serde_json::Error) -> Self {
        let text = error.to_string();
        // serde_json appends the position to the message.
        let reason = text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason);
        Self { line: first_line + error.line().max(1) - 1, reason: reason.to_owned() }
    }
}

#[derive(Deserialize)]
#[serde(expecting = "an object")]
struct Raw<'a> {
    #[serde(borrow)]
    env: Option<BTreeMap<VariableName, &'a RawValue>>,
    formation: Option<BTreeMap<String, RawCount>>,
    #[serde(borrow)]
    scripts: Option<BTreeMap<String, &'a RawValue>>,
    #[serde(borrow)]
    buildpacks: Option<Vec<&'a RawValue>>,
    stack: Option<String>,
    #[serde(default)]
    addons: Value,
    #[serde(default)]
    healthchecks: Value,
    deployment_strategy: Option<String>,
    cron: Option<Vec<cron::RawEntry>>,
    routes: Option<Vec<RouteEntry>>,
    volumes: Option<BTreeMap<String, VolumeEntry>>,
    files: Option<BTreeMap<String, FileEntry>>,
    #[serde(flatten)]
    rest: BTreeMap<String, IgnoredAny>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
struct VariableName(String);

impl TryFrom<String> for VariableName {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(format!("invalid variable name {name:?}"));
        }
        Ok(Self(name))
    }
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a variable must be a string or an object with value, \"generator\": \"secret\" or required"
)]
enum RawVariable {
    Text(Scalar),
    Described {
        #[serde(default)]
        description: Option<String>,
        #[serde(default)]
        value: Option<Scalar>,
        #[serde(default)]
        generator: Option<Generator>,
        #[serde(default)]
        required: Option<bool>,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Generator {
    Secret,
}

/// Also accepts unquoted numbers and booleans.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a number")]
enum Scalar {
    Text(String),
    Bool(bool),
    Number(serde_json::Number),
}

impl Scalar {
    fn text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Bool(value) => value.to_string(),
            Self::Number(number) => number.to_string(),
        }
    }
}

impl From<RawVariable> for Variable {
    fn from(raw: RawVariable) -> Self {
        let (value, required, description) = match raw {
            RawVariable::Text(text) => (text.text(), false, None),
            RawVariable::Described { generator: Some(Generator::Secret), .. } => {
                return Self::Secret;
            }
            RawVariable::Described { description, value, generator: None, required } => {
                (value.map(Scalar::text).unwrap_or_default(), required.unwrap_or(true), description)
            }
        };
        if value.is_empty() {
            return Self::Unset { required, description: description.unwrap_or_default() };
        }
        Self::Value(value)
    }
}

#[derive(Deserialize)]
struct RawCount {
    quantity: Option<u32>,
    stop_timeout: Option<Seconds>,
    limits: Option<BTreeMap<String, Scalar>>,
    #[serde(flatten)]
    rest: BTreeMap<String, IgnoredAny>,
}

impl RawCount {
    fn limits(self) -> Option<Vec<String>> {
        let limits = self.limits?.into_iter();
        Some(limits.map(|(kind, value)| format!("{kind}={}", value.text())).collect())
    }
}

#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "Value")]
struct Seconds(u32);

impl TryFrom<Value> for Seconds {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let seconds = value.as_u64().and_then(|seconds| u32::try_from(seconds).ok());
        seconds.map(Self).ok_or("stop_timeout must be a number of seconds, for example 300")
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a script must be a string or an object with command")]
enum RawScript {
    Text(String),
    Sized { command: String },
}

impl RawScript {
    fn command(self) -> String {
        match self {
            Self::Text(command) | Self::Sized { command } => command,
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a buildpack must be an object with url")]
enum RawBuildpack {
    Text(String),
    Linked { url: String },
}

impl RawBuildpack {
    fn url(self) -> String {
        match self {
            Self::Text(url) | Self::Linked { url } => url,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_heroku_app_json_is_parsed() {
        let text = r#"{
            "name": "Shop", "website": "https://shop.example", "stack": "heroku-24",
            "env": {
                "MODE": "demo", "WORKERS": 2, "DEBUG": {"value": false},
                "SECRET_KEY_BASE": {"description": "signs cookies", "generator": "secret"},
                "STRIPE_KEY": {"description": "from the dashboard"},
                "SENTRY_DSN": {"required": false}, "EMPTY": ""
            },
            "formation": {"web": {"quantity": 2, "size": "standard-1x"}, "worker": {"size": "eco"}},
            "scripts": {"postdeploy": "rake db:seed", "test": "rake"},
            "addons": ["heroku-postgresql:mini", {"plan": "heroku-redis", "as": "Cache"}, {"plan": "x", "as": "A=B"}],
            "buildpacks": [{"url": "heroku/nodejs"}, {"url": "https://git.example/own.git"}]
        }"#;
        let app = AppJson::parse(text).unwrap();
        let unset = |required, description: &str| Variable::Unset {
            required,
            description: description.to_owned(),
        };
        let value = |text: &str| Variable::Value(text.to_owned());
        let want = [
            ("DEBUG", value("false")),
            ("EMPTY", unset(false, "")),
            ("MODE", value("demo")),
            ("SECRET_KEY_BASE", Variable::Secret),
            ("SENTRY_DSN", unset(false, "")),
            ("STRIPE_KEY", unset(true, "from the dashboard")),
            ("WORKERS", value("2")),
        ];
        assert_eq!(app.env, want.map(|(name, from)| (name.to_owned(), from)).into());
        assert_eq!(app.formation, BTreeMap::from([("web".to_owned(), 2)]));
        assert_eq!(app.postdeploy.as_deref(), Some("rake db:seed"));
        assert_eq!(app.buildpacks, ["heroku/nodejs", "https://git.example/own.git"]);
        assert_eq!(app.ignored, ["scripts.test", "addons[2]"]);
        let addons: Vec<_> = app.addons.iter().map(|it| (&*it.name, it.alias.as_deref())).collect();
        assert_eq!(addons, [("heroku-postgresql", None), ("heroku-redis", Some("CACHE"))]);
        assert_eq!(app.stack.as_deref(), Some("heroku-24"));
        let none =
            r#"{"env": null, "scripts": {"release": {"command": "migrate"}}, "expo": {"a": 1}}"#;
        let app = AppJson::parse(none).unwrap();
        assert_eq!((app.release.as_deref(), app.ignored), (Some("migrate"), vec!["expo".into()]));
    }

    #[test]
    fn mistakes_in_a_formation_are_reported() {
        let app = AppJson::parse(r#"{"formation": {"web": {"stop-timeout": 7}}}"#).unwrap();
        assert_eq!(app.ignored, ["formation.web.stop-timeout"]);
        let error = AppJson::parse(r#"{"formation": {"web": {"stop_timeout": "5m"}}}"#);
        assert!(error.unwrap_err().reason.starts_with("stop_timeout must be a number"));
    }

    #[test]
    fn errors_include_the_line() {
        for (text, want) in [
            ("", "app.json, line 1: EOF while parsing a value"),
            ("{\n  \"env\": {},\n}", "app.json, line 3: trailing comma"),
            ("[]", "app.json, line 1: invalid type: sequence, expected an object"),
            ("{\n\"env\": [1]\n}", "app.json, line 2: invalid type: sequence, expected a map"),
            (
                "{\"env\": {\n\"A\": [],\n\"B\": 1}}",
                "app.json, line 2: a variable must be a string or an object with value, \"generator\": \"secret\" or required",
            ),
            (
                "{\"env\": {\n\"A\": []\n}}",
                "app.json, line 2: a variable must be a string or an object with value, \"generator\": \"secret\" or required",
            ),
            ("{\"env\": {\n\"A=B\": 1}}", "app.json, line 2: invalid variable name \"A=B\""),
            (
                "{\n\n\"formation\": {\"web\": {\"quantity\": -1}}}",
                "app.json, line 3: invalid value: integer `-1`, expected u32",
            ),
            (
                "{\"scripts\": {\"postdeploy\": 1}}",
                "app.json, line 1: a script must be a string or an object with command",
            ),
        ] {
            assert_eq!(AppJson::parse(text).unwrap_err().to_string(), want, "{text}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(text in "[{}\\[\\]\",:a-z0-9 \n]{0,60}") {
            drop(AppJson::parse(&text));
        }
    }
}
