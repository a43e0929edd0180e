//! Translates a Heroku app into a description, and says what is left behind. No line contains a variable's value.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::resource_variables::{DATABASE_URL, password_in};
use controller_api::{
    AppDescription, DescribedDatabase, DescribedDrain, ProcessType, check_variable_name,
};
use host_api::ResourceKind;
use kit_units::format_size;

use super::api::{Addon, HerokuApp};

/// The prefixes of URLs that stand for a name in Heroku's buildpack registry.
const REGISTRY_PREFIXES: [&str; 3] = [
    "urn:buildpack:",
    "https://buildpack-registry.s3.amazonaws.com/buildpacks/",
    "https://codon-buildpacks.s3.amazonaws.com/buildpacks/",
];
const GITHUB_PREFIX: &str = "https://github.com/heroku/heroku-buildpack-";
/// A shorter password may be part of any text.
const MIN_PASSWORD: usize = 8;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) description: AppDescription,
    /// What is copied, as rows of a table.
    pub(super) copied: Vec<(&'static str, String)>,
    pub(super) not_copied: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// `TYPE=COUNT` for each process type that runs on Heroku and is stopped here.
    pub(super) workers: Vec<String>,
    /// The custom domains of a private app, which get no routes.
    unrouted_domains: Vec<String>,
}

impl Plan {
    pub(super) fn new(heroku: &HerokuApp) -> Self {
        let mut plan = Self::default();
        plan.description.source = format!("Heroku app {}", heroku.app.id);
        plan.add_variables(heroku);
        plan.add_addons(heroku);
        plan.copied.insert(0, ("Variables", plan.description.env.len().to_string()));
        plan.add_formation(heroku);
        plan.add_buildpacks(heroku);
        plan.add_domains(heroku);
        plan.add_drains(heroku);
        plan.not_copied.push(
            "the code, the data of all databases, certificates, collaborators, pipelines and webhooks".to_owned(),
        );
        plan
    }

    /// The commands that copy the data of the databases from the Heroku app `source`.
    pub(super) fn copy_commands(&self, source: &str) -> Vec<String> {
        let flynn = format!("flynn -a {}", self.description.name);
        let mut providers = BTreeSet::new();
        let mut commands = Vec::new();
        for DescribedDatabase { provider, variables } in &self.description.databases {
            let is_first = providers.insert(provider);
            let default = variables.iter().find(|it| *it == DATABASE_URL);
            let Some(variable) = default.or(variables.first()) else { continue };
            // PostgreSQL's commands select DATABASE_URL, which may be another database.
            let is_default = if provider == "postgres" { default.is_some() } else { is_first };
            let db = if is_default { String::new() } else { format!(" --db {variable}") };
            let url = format!("heroku config:get {variable} -a {source}");
            commands.push(match provider.as_str() {
                "postgres" => format!("{url} | {flynn} pg restore{db} --from -"),
                "mysql" => format!(
                    "mysqldump --single-transaction --routines -h HOST -u USER -p DATABASE | {flynn} mysql restore{db}  # see {url}"
                ),
                "mongodb" => {
                    format!("mongodump --uri \"$({url})\" --archive | {flynn} mongodb restore{db}")
                }
                _ => continue,
            });
        }
        commands
    }

    /// The commands that make a private app reachable.
    pub(super) fn route_commands(&self) -> Vec<String> {
        let mut domains = Vec::from_iter(self.unrouted_domains.iter().map(String::as_str));
        if domains.is_empty() {
            domains.push("DOMAIN");
        }
        let name = &self.description.name;
        let command = |domain| format!("flynn -a {name} route add {domain} --allow NETWORKS");
        domains.into_iter().map(command).collect()
    }

    fn add_variables(&mut self, heroku: &HerokuApp) {
        for (name, value) in &heroku.variables {
            let Some(value) = value else { continue };
            if check_variable_name(name).is_err() {
                let reason = "a name must consist of letters, digits, _ and dots, and not start with a digit";
                self.not_copied.push(format!("variable {name}: {reason}"));
            } else {
                self.description.env.insert(name.clone(), value.clone());
            }
        }
    }

    fn add_addons(&mut self, heroku: &HerokuApp) {
        // The list of add-ons may lack those of other apps.
        let attached = heroku.attachments.iter().map(|it| &it.addon);
        let all: BTreeMap<&str, &Addon> =
            attached.chain(&heroku.addons).map(|it| (it.name.as_str(), it)).collect();
        let mut addons = Vec::from_iter(all.into_values().map(|it| (it, variables_of(it, heroku))));
        // An engine's first database also gets the engine's own variables.
        addons.sort_by_key(|(_, names)| [DATABASE_URL, "REDIS_URL"].map(|it| !names.contains(it)));
        let mut replaced = Vec::new();
        for (addon, names) in addons {
            replaced.extend(self.add_addon(addon, &names, &heroku.app.name));
        }
        if self.description.databases.iter().filter(|it| it.provider == "postgres").count() > 1 {
            self.warnings.push(
                "each PostgreSQL add-on becomes a separate database. If one is a follower, do not copy it: point its \
                 variable to the main database with `flynn env set --reference 'NAME=${DATABASE_URL}'`"
                    .to_owned(),
            );
        }
        self.description.env.retain(|name, value| {
            let is_left_out = replaced.iter().any(|url| has_credentials_of(value, url));
            if is_left_out {
                self.not_copied.push(format!(
                    "variable {name}: it has the credentials of a database on Heroku. Set it with `flynn env set --reference`"
                ));
            } else if provider(value).is_some() {
                self.warnings.push(format!(
                    "{name} points to a database that is not an add-on: the copy uses that database too, and so does its release command"
                ));
            }
            !is_left_out
        });
    }

    /// Returns the URLs that a new database replaces.
    fn add_addon(&mut self, addon: &Addon, names: &BTreeSet<String>, app: &str) -> Vec<String> {
        let env = &mut self.description.env;
        let label = addon.plan.as_ref().map_or(&addon.name, |plan| &plan.name);
        let values = names.iter().filter_map(|name| env.get(name));
        let urls = Vec::from_iter(values.filter(|url| provider(url).is_some()).cloned());
        let Some(provider) = urls.first().and_then(|url| provider(url)) else {
            let rest = if label.starts_with("scheduler:") {
                "add its jobs with `flynn cron add`"
            } else if names.iter().any(|name| env.contains_key(name)) {
                "its variables are copied, and work until you remove it from Heroku"
            } else {
                "it has no replacement"
            };
            self.not_copied.push(format!("add-on {label}: {rest}"));
            return urls;
        };
        let mut variables = Vec::new();
        env.retain(|name, value| {
            variables.extend(urls.contains(value).then(|| name.clone()));
            !urls.contains(value)
        });
        if addon.app.name != app {
            self.warnings.push(format!(
                "{label} belongs to the Heroku app {}: the new database is not shared with it",
                addon.app.name
            ));
        }
        self.copied
            .push(("Database", format!("{provider}, new and empty, as {}", variables.join(", "))));
        self.description
            .databases
            .push(DescribedDatabase { provider: provider.to_owned(), variables });
        urls
    }

    fn add_formation(&mut self, heroku: &HerokuApp) {
        for formation in heroku.formation.iter().filter(|it| it.process_type != "release") {
            let name = &formation.process_type;
            let count = if name == "web" { formation.quantity } else { 0 };
            let mut text = format!("{name}={count}");
            let mut process = ProcessType::default();
            match heroku.sizes.iter().find(|it| it.name.eq_ignore_ascii_case(&formation.size)) {
                Some(size) => {
                    let bytes = (size.memory * f64::from(1 << 30)) as i64;
                    process.resources.set(ResourceKind::Memory, None, Some(bytes));
                    text += &format!(", with {} of memory", format_size(bytes));
                }
                None => self.not_copied.push(format!(
                    "dyno size {:?} of {name}: set its memory with `flynn limit set`",
                    formation.size
                )),
            }
            if count != formation.quantity {
                self.workers.push(format!("{name}={}", formation.quantity));
                text += ", stopped until the switch";
            }
            self.copied.push(("Process", text));
            self.description.processes.insert(name.clone(), count);
            self.description.process_types.insert(name.clone(), process);
        }
    }

    fn add_buildpacks(&mut self, heroku: &HerokuApp) {
        let mut installed = Vec::from_iter(&heroku.buildpacks);
        installed.sort_by_key(|it| it.ordinal);
        let mut names = Vec::new();
        for name in installed.iter().map(|it| buildpack_name(&it.buildpack.url)) {
            let shown = without_credentials(&name);
            let is_git =
                name.contains("://") && !name.ends_with(".tgz") && !name.ends_with(".tar.gz");
            let is_official = name.starts_with("heroku/") || name.starts_with("heroku-community/");
            if ["heroku/metrics", "heroku/exec"].contains(&name.as_str()) {
                self.not_copied.push(format!("buildpack {name}: it works only on Heroku"));
            } else if is_git || is_official {
                self.copied.push(("Buildpack", shown));
                names.push(name);
            } else {
                self.not_copied.push(format!(
                    "buildpack {shown}: add the URL of its git repository to BUILDPACK_URL"
                ));
            }
        }
        let env = &mut self.description.env;
        if !names.is_empty() {
            env.insert("BUILDPACK_URL".to_owned(), names.join(","));
        }
        match heroku.app.build_stack.name.as_str() {
            "container" => {
                env.insert("BUILD_WITH".to_owned(), "dockerfile".to_owned());
                self.copied.push(("Build", "with the Dockerfile".to_owned()));
            }
            "cnb" => self
                .not_copied
                .push("Cloud Native Buildpacks: a built-in buildpack is used".to_owned()),
            _ => {}
        }
    }

    /// Heroku's router limits who reaches an app with internal routing or in a Private Space, so it gets no routes.
    fn add_domains(&mut self, heroku: &HerokuApp) {
        let custom = heroku.domains.iter().filter(|it| it.kind == "custom");
        let domains = Vec::from_iter(custom.map(|it| it.hostname.clone()));
        let reason = match (heroku.app.internal_routing, &heroku.app.space) {
            (Some(true), _) => "it has internal routing".to_owned(),
            (_, Some(space)) => format!("it is in the Private Space {}", space.name),
            (_, None) => {
                self.copied.extend(domains.iter().map(|domain| ("Domain", domain.clone())));
                self.description.domains = domains;
                return;
            }
        };
        self.description.private = true;
        self.copied.push(("Access", format!("private, because {reason}")));
        let left_out = domains.iter().map(|domain| format!("domain {domain}: the app is private"));
        self.not_copied.extend(left_out);
        self.unrouted_domains = domains;
    }

    fn add_drains(&mut self, heroku: &HerokuApp) {
        for drain in &heroku.drains {
            if let Some(addon) = &drain.addon {
                self.not_copied.push(format!(
                    "drain of the add-on {}: add one with `flynn drain add`",
                    addon.name
                ));
                continue;
            }
            self.copied.push(("Drain", host(&drain.url).to_owned()));
            let url = drain.url.clone();
            self.description.drains.push(DescribedDrain { format: String::new(), url });
        }
    }
}

/// The names that the add-on's variables may have in this app.
fn variables_of(addon: &Addon, heroku: &HerokuApp) -> BTreeSet<String> {
    let attachments = heroku.attachments.iter().filter(|it| it.addon.name == addon.name);
    let attached = attachments
        .flat_map(|it| ["URL", "URI", "TLS_URL"].map(|suffix| format!("{}_{suffix}", it.name)));
    let own = addon.config_vars.iter().filter(|_| addon.app.name == heroku.app.name).cloned();
    attached.chain(own).collect()
}

/// The provider whose databases have such URLs.
fn provider(url: &str) -> Option<&'static str> {
    match url.split_once("://")?.0 {
        "postgres" | "postgresql" | "postgis" => Some("postgres"),
        "redis" | "rediss" => Some("redis"),
        "mysql" | "mysql2" => Some("mysql"),
        "mongodb" | "mongodb+srv" => Some("mongodb"),
        _ => None,
    }
}

fn has_credentials_of(value: &str, url: &str) -> bool {
    let password = password_in(url).filter(|it| it.len() >= MIN_PASSWORD);
    value.contains(password.unwrap_or_else(|| host(url)))
}

/// The host and port of a URL. Its other parts may be secrets.
fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}

fn without_credentials(url: &str) -> String {
    url.rsplit('@').next().unwrap_or_default().to_owned()
}

/// A buildpack's name in Heroku's registry, which selects a built-in one, or else its URL.
fn buildpack_name(url: &str) -> String {
    if let Some(name) = REGISTRY_PREFIXES.iter().find_map(|prefix| url.strip_prefix(prefix)) {
        return name.trim_end_matches(".tgz").to_owned();
    }
    match url.strip_prefix(GITHUB_PREFIX).filter(|name| !name.contains('#')) {
        Some(name) => format!("heroku/{}", name.trim_end_matches('/').trim_end_matches(".git")),
        None => url.to_owned(),
    }
}
