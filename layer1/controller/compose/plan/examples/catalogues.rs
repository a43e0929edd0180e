//! Counts the templates of a public catalogue that plan without a refusal, and prints their notes and refusals.
//!
//!     cargo run -p compose-plan --example catalogues -- dokploy DOKPLOY/blueprints
//!     cargo run -p compose-plan --example catalogues -- coolify COOLIFY/templates/compose

#![expect(clippy::disallowed_methods, clippy::print_stdout, reason = "this is a program")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use compose_file::Snapshot;
use compose_plan::{Desired, Domain, Facts, Options, Plan};
use compose_template::{COMPOSE_FILE, Inputs, TEMPLATE_FILE};
use serde_norway::{Mapping, Value};

const GROUP: &str = "shop";
const DOMAIN: &str = "flynn.example";

type Template = (Snapshot, Vec<Domain>);

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (read, directory): (fn(&Path) -> Result<Template>, _) = match &arguments[..] {
        [kind, directory] if kind == "dokploy" => (read_dokploy, directory),
        [kind, directory] if kind == "coolify" => (read_coolify, directory),
        _ => bail!("usage: catalogues dokploy|coolify DIRECTORY"),
    };
    let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let paths = paths.collect::<Result<BTreeSet<_>>>()?;
    let (mut planned, mut databases, mut offers) = (0, 0, 0);
    let mut causes = BTreeMap::<String, usize>::new();
    for path in &paths {
        let name = path.file_name().unwrap_or_default().display();
        let mut found = BTreeSet::new();
        match read(path).and_then(plan) {
            Err(error) => {
                println!("{name}: {}", format!("{error:#}").replace('\n', "; "));
                found.insert("the template cannot be loaded".to_owned());
            }
            Ok(plan) => {
                plan.notes.iter().for_each(|note| println!("{name}: note: {note}"));
                for refusal in &plan.refusals {
                    println!("{name}: {refusal}");
                    let words = refusal.message.split(' ').filter(|word| !word.contains('/'));
                    found.insert(format!("{}: {}", refusal.key, Vec::from_iter(words).join(" ")));
                }
                databases += plan.offers.len();
                offers += plan.offers.iter().filter(|offer| offer.obstacle.is_none()).count();
            }
        }
        planned += usize::from(found.is_empty());
        found.into_iter().for_each(|cause| *causes.entry(cause).or_default() += 1);
    }
    let mut causes = Vec::from_iter(causes);
    causes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    causes.iter().for_each(|(cause, count)| println!("{count:4} {cause}"));
    println!("{planned} of {} templates plan without a refusal", paths.len());
    println!("{offers} of {databases} stock databases can be managed");
    Ok(())
}

fn plan((files, domains): Template) -> Result<Plan> {
    let options = compose_file::Options { name: Some(GROUP.to_owned()), ..Default::default() };
    let project = compose_file::load(&files, &options)?;
    let options = Options { group: GROUP.to_owned(), domains, ..Options::default() };
    let facts = Facts { domain: DOMAIN.to_owned(), ..Facts::default() };
    Ok(compose_plan::plan(&project, &files, &options, &facts, &Desired::default()))
}

fn default_domain(service: &str) -> String {
    format!("{}.{DOMAIN}", compose_plan::app_name(GROUP, service))
}

fn read_dokploy(directory: &Path) -> Result<Template> {
    let (seed, overrides) = (&[0; 32], &BTreeMap::new());
    let inputs = Inputs { seed, created_at: 0, default_domain: &default_domain, overrides };
    let template = fs::read_to_string(directory.join(TEMPLATE_FILE))?;
    let expansion = compose_template::expand(&template, &inputs)?;
    let mut snapshot = Snapshot::default();
    snapshot.files.insert(COMPOSE_FILE.to_owned(), fs::read(directory.join(COMPOSE_FILE))?.into());
    snapshot.files.extend(expansion.files.into_iter().map(|(path, text)| (path, text.into())));
    let domains = expansion.domains.into_iter().map(|domain| Domain {
        service: domain.service,
        port: Some(domain.port),
        domain: domain.host,
        path: domain.path.unwrap_or_default(),
        strip_prefix: domain.strip_path,
    });
    Ok((snapshot, domains.collect()))
}

/// Does what Coolify does before it calls Docker: it declares volumes, writes files, removes its own keys, generates
/// the `SERVICE_` variables and their domains, and asks for required variables.
fn read_coolify(path: &Path) -> Result<Template> {
    let text = fs::read_to_string(path)?;
    let mut document: Value = serde_norway::from_str(&text)?;
    document.apply_merge()?;
    let mut snapshot = Snapshot { variables: coolify_variables(&text), ..Snapshot::default() };
    let main_port =
        text.lines().find_map(|line| line.strip_prefix("# port: ")?.trim().parse().ok());
    let mut volumes = document["volumes"].as_mapping().cloned().unwrap_or_default();
    let mut domains = Vec::new();
    for (name, service) in document["services"].as_mapping_mut().context("no services")? {
        let name = name.as_str().context("a service has no name")?;
        service.as_mapping_mut().context("a service is not a mapping")?.remove("exclude_from_hc");
        let variables = service["environment"].as_sequence().into_iter().flatten();
        let url = variables.filter_map(Value::as_str).find_map(|entry| {
            let key = entry.split('=').next().filter(|_| !entry.contains('$'))?;
            key.strip_prefix("SERVICE_URL_").or(key.strip_prefix("SERVICE_FQDN_"))
        });
        if let Some(url) = url {
            let port = url.rsplit('_').next().and_then(|port| port.parse().ok());
            let port = port.or(main_port).or(Some(80));
            domains.push(Domain { service: name.to_owned(), port, ..Domain::default() });
        }
        let mounts = service.get_mut("volumes").and_then(Value::as_sequence_mut);
        mounts.into_iter().flatten().for_each(|it| coolify_mount(it, &mut snapshot, &mut volumes));
    }
    document["volumes"] = volumes.into();
    snapshot.files.insert(COMPOSE_FILE.to_owned(), serde_norway::to_string(&document)?.into());
    Ok((snapshot, domains))
}

fn coolify_mount(mount: &mut Value, snapshot: &mut Snapshot, volumes: &mut Mapping) {
    let short = mount.as_str().and_then(|text| Some(text.split_once(':')?.0));
    let Some(source) = short.or(mount["source"].as_str()).map(str::to_owned) else { return };
    if source.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        volumes.entry(source.as_str().into()).or_insert(Value::Null);
    }
    let Some(keys) = mount.as_mapping_mut() else { return };
    if let Some(Value::String(content)) = keys.remove("content") {
        snapshot.files.insert(compose_file::ProjectPath::new(&source).to_string(), content.into());
    }
    for key in ["is_directory", "isDirectory", "mode"] {
        keys.remove(key);
    }
}

/// A default value applies to every use of its variable.
fn coolify_variables(text: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for rest in text.split('$').skip(1).map(|rest| rest.trim_start_matches('{')) {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let default = rest.strip_prefix(":-").or(rest.strip_prefix(":?"));
        let value = match default.and_then(|rest| Some(rest.split_once('}')?.0)) {
            _ if name.starts_with("SERVICE_URL_") => format!("https://{}", default_domain("web")),
            _ if name.starts_with("SERVICE_FQDN_") => default_domain("web"),
            _ if name.starts_with("SERVICE_") => name.replace('_', "").to_ascii_lowercase(),
            None | Some("") if rest.starts_with(":?") => "1".to_owned(),
            Some(default) => default.to_owned(),
            None => continue,
        };
        variables.entry(name.to_owned()).or_insert(value);
    }
    variables
}
