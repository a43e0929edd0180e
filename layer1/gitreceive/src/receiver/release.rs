//! The release of a build: what the app had before, with the new slug or image and the process types it
//! brings.

use std::collections::BTreeMap;

use controller_api::{Artifact, HealthCheck, Port, ProcessType, Release, Service, service_name};
use registry_api::{META_DIGEST, META_IMAGE, META_SERVER, META_WEB_COMMAND};

use super::build::BUILD_TYPE;
use super::image_files::Command;
use super::method::Method;
use super::{ReceiveError, StageContext};

/// Metadata of slugs: their process types, a comma list.
const META_TYPES: &str = "slugbuilder.process_types";
const META_STACK: &str = "slugrunner.stack";
/// Metadata of images' releases: the process types that a Procfile or `heroku.yml` added, a comma list.
const META_OF_PROCFILE: &str = "git.process_types";
/// Metadata that describes the commit of one build. Not every kind of source has all of it.
const META_OF_COMMIT: [&str; 3] = ["git.commit", "git.author", "git.message"];
const WEB: &str = "web";
const WEB_PORT: u16 = 8080;

/// The process types a slug brings.
fn types(slug: &Artifact) -> impl Iterator<Item = &str> {
    let types = slug.meta.get(META_TYPES).map_or("", String::as_str);
    types.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// The release to make of the current one.
pub(super) fn of_artifact(
    context: &StageContext<'_>,
    current: Option<&Release>,
    artifact: &Artifact,
) -> Result<Release, ReceiveError> {
    match &context.method {
        Method::Buildpack => of_slug(context, current, artifact),
        Method::Dockerfile(_) | Method::Image(_) => Ok(of_image(context, current, artifact)),
    }
}

/// Whether a buildpack made the release's slug.
pub(super) fn is_of_slug(release: &Release) -> bool {
    release.meta.contains_key(META_STACK)
}

/// The same release as that of a pushed image.
fn of_image(context: &StageContext<'_>, current: Option<&Release>, image: &Artifact) -> Release {
    let app = &context.target.app;
    let old = current.map(|release| release.meta.clone()).unwrap_or_default();
    registry_api::release_with(app, current, image, |release| {
        let entrypoint = registry_api::entrypoint(image);
        // Process types that a slug had keep their settings if the Dockerfile's repository has them too.
        for (name, process) in current.iter().flat_map(|current| &current.processes) {
            if context.image_files.commands.contains_key(name) && name != WEB {
                release.processes.entry(name.clone()).or_insert_with(|| process.clone());
            }
        }
        add_types(&app.name, &context.image_files.commands, &entrypoint, &old, release);
        release.env = context.order.env_on(Some(release));
        release.meta.extend(context.order.meta.clone());
        if matches!(context.method, Method::Image(_)) && context.order.env.contains_key("PORT") {
            // A process type's own variable would override the requested port.
            let main = registry_api::main_type(&release.processes);
            release.processes.entry(main.to_owned()).or_default().env.remove("PORT");
        }
    })
}

/// Creates the repository's process types. They replace those of the previous push, which its metadata `old` lists.
fn add_types(
    app: &str,
    commands: &BTreeMap<String, Command>,
    entrypoint: &[String],
    old: &BTreeMap<String, String>,
    release: &mut Release,
) {
    let args = |command: &Command| {
        let (before, command) = match command {
            Command::Default => return Vec::new(),
            Command::Shell(command) => (&[][..], command),
            Command::AfterEntrypoint(command) => (entrypoint, command),
        };
        [before, &["/bin/sh", "-c", command].map(str::to_owned)[..]].concat()
    };
    let main = registry_api::main_type(&release.processes);
    let web = commands.get(WEB).map(args);
    if web.is_some() {
        release.meta.insert(META_SERVER.to_owned(), "true".to_owned());
    }
    let web = web.unwrap_or_default();
    // A command that the user has set stays, unless the repository has one.
    if !web.is_empty() {
        release.meta.insert(META_WEB_COMMAND.to_owned(), "true".to_owned());
        release.processes.entry(main.to_owned()).or_default().args = web;
    }
    let others = || commands.iter().filter(|(name, _)| ![WEB, main].contains(&name.as_str()));
    let old = old.get(META_OF_PROCFILE).map_or("", String::as_str);
    release
        .processes
        .retain(|name, _| commands.contains_key(name) || !old.split(',').any(|old| old == name));
    for (name, command) in others() {
        let process = ProcessType {
            args: args(command),
            ..release.processes.remove(name).unwrap_or_default()
        };
        release.processes.insert(name.clone(), served(app, name, process));
    }
    let names: Vec<&str> = others().map(|(name, _)| name.as_str()).collect();
    if !names.is_empty() {
        release.meta.insert(META_OF_PROCFILE.to_owned(), names.join(","));
    }
}

/// The runner's image comes first: it is the bottom.
fn of_slug(
    context: &StageContext<'_>,
    current: Option<&Release>,
    slug: &Artifact,
) -> Result<Release, ReceiveError> {
    let runner = context.stack.runner(context.settings);
    let runner = runner.map_err(|reason| ReceiveError::Image { image: "slugrunner", reason })?;
    let slug_id = slug.id.clone().ok_or(ReceiveError::NoId)?;
    let old = current.cloned().unwrap_or_default();
    let mut meta = old.meta;
    // What an image left that the app ran before.
    let of_image = [META_IMAGE, META_DIGEST, META_SERVER, META_OF_PROCFILE, META_WEB_COMMAND];
    meta.retain(|name, _| !of_image.contains(&name.as_str()));
    meta.remove(controller_api::META_RELEASE_COMMAND);
    if context.order.meta.contains_key("git") {
        meta.retain(|name, _| !META_OF_COMMIT.contains(&name.as_str()));
    }
    meta.remove(controller_api::META_CRON);
    meta.extend(context.order.meta.clone());
    meta.insert(META_STACK.to_owned(), context.stack.meta().to_owned());
    Ok(Release {
        app_id: Some(context.target.id.clone()),
        artifacts: vec![runner, slug_id],
        env: context.order.env_on(current),
        meta,
        processes: processes(&context.target.app.name, slug, &old.processes),
        ..Release::default()
    })
}

/// The slug's types with their old settings; the limits of builds stay, other old types go.
fn processes(
    app: &str,
    slug: &Artifact,
    old: &BTreeMap<String, ProcessType>,
) -> BTreeMap<String, ProcessType> {
    let mut processes: BTreeMap<_, _> = types(slug)
        .map(|name| {
            (name.to_owned(), process(app, name, old.get(name).cloned().unwrap_or_default()))
        })
        .collect();
    if let Some(limits) = old.get(BUILD_TYPE) {
        processes.entry(BUILD_TYPE.to_owned()).or_insert_with(|| limits.clone());
    }
    processes
}

fn process(app: &str, name: &str, mut process: ProcessType) -> ProcessType {
    process.args = ["/runner/init", "start", name].map(str::to_owned).into();
    served(app, name, process)
}

/// With a service, if its name says that it serves HTTP.
fn served(app: &str, name: &str, mut process: ProcessType) -> ProcessType {
    let serves = name == WEB || name.ends_with("-web");
    if serves && process.service.is_empty() {
        let service = service_name(app, name);
        let check = HealthCheck { kind: "tcp".to_owned(), ..HealthCheck::default() };
        let registered = Service { name: service.clone(), create: true, check: Some(check) };
        process.ports =
            vec![Port { port: WEB_PORT, proto: "tcp".to_owned(), service: Some(registered) }];
        process.service = service;
    }
    process
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_procfile_gives_an_image_more_types_until_it_does_not() {
        let web = ProcessType { service: "demo-web".into(), ..ProcessType::default() };
        let own = ProcessType { args: vec!["/own".into()], ..ProcessType::default() };
        let processes = [("web", web.clone()), ("own", own)];
        let processes = processes.map(|(name, process)| (name.to_owned(), process)).into();
        let mut release = Release { processes, ..Release::default() };
        let shell = |name: &str, text: &str| (name.to_owned(), Command::Shell(text.to_owned()));
        let commands = [
            (WEB.to_owned(), Command::Default),
            shell("worker", "work $A"),
            shell("admin-web", "admin"),
        ];
        add_types("demo", &commands.into(), &[], &BTreeMap::new(), &mut release);
        assert_eq!(release.processes["web"], web);
        assert_eq!(release.processes["worker"].args, ["/bin/sh", "-c", "work $A"]);
        assert_eq!(release.processes["admin-web"].service, "demo-admin-web");
        assert_eq!(release.meta[META_OF_PROCFILE], "admin-web,worker");

        let old = std::mem::take(&mut release.meta);
        add_types("demo", &[shell("worker", "other")].into(), &[], &old, &mut release);
        assert_eq!(release.processes.keys().collect::<Vec<_>>(), ["own", "web", "worker"]);
        assert_eq!(release.processes["worker"].args[2], "other");
    }

    fn slug(types: Option<&str>) -> Artifact {
        let meta = types.map(|types| (META_TYPES.to_owned(), types.to_owned()));
        Artifact { meta: meta.into_iter().collect(), ..Artifact::default() }
    }

    #[test]
    fn types_of_the_slug_keep_their_settings_and_web_types_are_served() {
        let port = Port { port: 9090, proto: "tcp".to_owned(), service: None };
        let web = ProcessType {
            service: "mine".into(),
            ports: vec![port.clone()],
            ..ProcessType::default()
        };
        let limits = ProcessType { omni: true, ..ProcessType::default() };
        let old = [("web", web), ("gone", ProcessType::default()), (BUILD_TYPE, limits.clone())];
        let old = old.map(|(name, process)| (name.to_owned(), process)).into();
        let new = processes("demo", &slug(Some("web,admin-web,worker")), &old);
        let names: Vec<_> = new.keys().map(String::as_str).collect();
        assert_eq!(names, ["admin-web", BUILD_TYPE, "web", "worker"]);
        assert_eq!((&new["web"].service[..], &new["web"].ports), ("mine", &vec![port]));
        assert_eq!(new["web"].args, ["/runner/init", "start", "web"]);
        assert_eq!(new["admin-web"].service, "demo-admin-web");
        assert_eq!(new["admin-web"].ports[0].port, 8080);
        assert!(new["worker"].ports.is_empty() && new["worker"].service.is_empty());
        assert_eq!(new[BUILD_TYPE], limits);
        assert!(processes("demo", &slug(None), &BTreeMap::new()).is_empty());
    }
}
