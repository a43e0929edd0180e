//! The release of a build: what the app had before, with the new slug or image and the process types that it brings.

mod declarations;
mod settings;

use std::collections::BTreeMap;

use controller_api::{
    App, Artifact, BuildDeployment, BuildResult, HealthCheck, META_CRON, META_GIT_URL,
    META_IMAGE_SOURCE, META_RELEASE_COMMAND, Port, ProcessCounts, ProcessType, Release,
    RunSettings, SLUG_INIT, Service, Strategy, service_name,
};

pub use self::declarations::route_service;
pub use self::settings::record_overridden;
use crate::{
    BUILDER, DEFAULT_PORT, META_DIGEST, META_IMAGE, META_SERVER, META_WEB_COMMAND, OLD_CLIENTS,
    WEB, main_type,
};

/// Metadata of slugs: their process types, a comma list.
const META_TYPES: &str = "slugbuilder.process_types";
/// Metadata of slugs' releases: the stack that they were built on.
pub const META_STACK: &str = "slugrunner.stack";
/// Metadata of images' releases: the process types that a Procfile or `heroku.yml` added, a comma list.
const META_OF_PROCFILE: &str = "git.process_types";
/// Metadata that describes the commit of one build. Not every kind of source has all of it.
const META_OF_COMMIT: [&str; 5] =
    ["git.commit", "git.author", "git.message", "git.subject", META_GIT_URL];

type Commands = BTreeMap<String, Vec<String>>;

/// The release to store and what to tell the user about it, and the strategy that `app.json` gives the app.
/// `is_scaled` says whether anybody has set the app's process counts.
pub fn plan(
    app: &App,
    current: Option<&Release>,
    is_scaled: bool,
    build: &BuildResult,
    artifact: &Artifact,
) -> (BuildDeployment, Option<Strategy>) {
    let is_image = build.runner.is_none();
    let mut release = match &build.docker_command {
        _ if !is_image => of_slug(app, current, build, artifact),
        Some(command) => of_docker_push(app, current, build, artifact, command),
        None => of_image(app, current, build, artifact),
    };
    let applied = build.settings.as_ref().map(|it| settings::apply(it, &mut release, app));
    let applied = applied.unwrap_or_default();
    release.default_restart_after(current.unwrap_or(&Release::default()));
    let counts = (!is_scaled).then(|| first_counts(build, &release, artifact));
    let planned = BuildDeployment {
        base: current.and_then(|current| current.id.clone()),
        deployment: None,
        is_first: current.is_none_or(|current| current.artifacts.is_empty()),
        warnings: applied.warnings,
        notes: applied.notes,
        server_note: is_image.then(|| crate::explain_server(&release, artifact, counts.as_ref())),
        volumes_note: crate::explain_new_volumes(current, &release),
        first_counts: counts.unwrap_or_default(),
        release,
    };
    (planned, applied.strategy)
}

/// The arguments of a job that runs a shell command in the app's environment.
pub fn shell(release: &Release, command: &str) -> Vec<String> {
    let is_slug = release.meta.contains_key(META_STACK);
    let shell: &[&str] = if is_slug { &[SLUG_INIT, "bash", "-c"] } else { &["/bin/sh", "-c"] };
    shell.iter().copied().chain([command]).map(str::to_owned).collect()
}

/// The next step after a build was not deployed. `is_first` says that the app has no code.
pub fn kept_hint(app: &str, is_first: bool) -> String {
    if is_first {
        format!(
            "the build is kept. Setting a variable, changing a limit or health check, or adding a database starts it \
             again, and so does `flynn -a {app} redeploy`"
        )
    } else {
        format!(
            "the build is kept. If the configuration is the cause, change it and run `flynn -a {app} redeploy`"
        )
    }
}

/// One job of the type that serves, and what the formation states.
fn first_counts(build: &BuildResult, release: &Release, artifact: &Artifact) -> ProcessCounts {
    let mut counts = match (&build.runner, &build.docker_command) {
        (Some(_), _) => ProcessCounts::from([(WEB.to_owned(), 1)]),
        (None, None) if !build.formation.contains_key(WEB) => {
            crate::first_counts(release, artifact)
        }
        (None, _) => ProcessCounts::new(),
    };
    counts.extend(build.formation.clone());
    counts.retain(|name, count| *count > 0 && release.processes.contains_key(name));
    counts
}

fn add_variables(build: &BuildResult, release: &mut Release) {
    let own = std::mem::replace(&mut release.env, build.defaults.clone());
    release.env.extend(own);
    release.env.extend(build.env.clone());
}

fn of_image(
    app: &App,
    current: Option<&Release>,
    build: &BuildResult,
    image: &Artifact,
) -> Release {
    let old = current.map(|release| release.meta.clone()).unwrap_or_default();
    crate::release_with(app, current, image, |release| {
        if let Some(commands) = &build.procfile {
            // Process types that a slug had keep their settings if the Dockerfile's repository has them too.
            for (name, process) in current.iter().flat_map(|current| &current.processes) {
                if commands.contains_key(name) && name != WEB {
                    release.processes.entry(name.clone()).or_insert_with(|| process.clone());
                }
            }
            add_types(&app.name, commands, &old, release);
        }
        for (name, command) in &build.processes {
            release.processes.entry(name.clone()).or_default().args.clone_from(command);
        }
        let main = main_type(&release.processes);
        if build.processes.contains_key(main) {
            release.meta.insert(META_SERVER.to_owned(), "true".to_owned());
        }
        add_variables(build, release);
        release.meta.extend(build.meta.clone());
        if build.env.contains_key("PORT") {
            // A process type's own variable would override the requested port.
            release.processes.entry(main.to_owned()).or_default().env.remove("PORT");
        }
        if build.meta.get(META_SERVER).is_some_and(|it| it == "false") && build.processes.is_empty()
        {
            // A type without a command runs the image's.
            release.processes.entry("worker".to_owned()).or_default();
        }
        set_entrypoint(build, image, release);
    })
}

/// The commands of the build replace those that were set separately, and follow the build's entrypoint if it has one.
fn set_entrypoint(build: &BuildResult, image: &Artifact, release: &mut Release) {
    let of_image = crate::entrypoint(image);
    for (name, args) in &build.processes {
        let mut settings = RunSettings { command: None, ..release.run_settings(name) };
        if let Some(entrypoint) = &build.entrypoint {
            let command = args.strip_prefix(of_image.as_slice()).unwrap_or(args);
            // A release command runs with the plain arguments.
            let process = release.processes.entry(name.clone()).or_default();
            process.args = [entrypoint.as_slice(), command].concat();
            (settings.entrypoint, settings.command) =
                (Some(entrypoint.clone()), Some(command.to_vec()));
        }
        release.set_run_settings(name, &settings);
    }
    if build.entrypoint.is_some() && build.processes.is_empty() {
        let is_worker = build.meta.get(META_SERVER).is_some_and(|it| it == "false");
        let name = if is_worker { "worker" } else { main_type(&release.processes) };
        let entrypoint = build.entrypoint.clone();
        release.set_run_settings(name, &RunSettings { entrypoint, ..release.run_settings(name) });
    }
}

fn of_docker_push(
    app: &App,
    current: Option<&Release>,
    build: &BuildResult,
    image: &Artifact,
    command: &[String],
) -> Release {
    let mut old = current.cloned().unwrap_or_default();
    // Clients have always called the process type of such an image `app`.
    if !old.processes.contains_key(WEB) {
        old.processes.entry(OLD_CLIENTS.to_owned()).or_default();
    }
    let mut release = crate::release(app, Some(&old), image);
    let main = main_type(&release.processes);
    release.processes.entry(main.to_owned()).or_default().args = command.to_vec();
    add_variables(build, &mut release);
    release.meta.extend(build.meta.clone());
    // The registry stores only the layers of this image, not its manifest.
    release.meta.remove(META_DIGEST);
    release
}

/// Creates the repository's process types. They replace those of the previous push, which its metadata `old` lists.
fn add_types(
    app: &str,
    commands: &Commands,
    old: &BTreeMap<String, String>,
    release: &mut Release,
) {
    let main = main_type(&release.processes);
    let web = commands.get(WEB).cloned();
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
            args: command.clone(),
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
fn of_slug(app: &App, current: Option<&Release>, build: &BuildResult, slug: &Artifact) -> Release {
    let old = current.cloned().unwrap_or_default();
    let mut meta = old.meta;
    // What an image left that the app ran before.
    let of_image = [
        META_IMAGE,
        META_IMAGE_SOURCE,
        META_DIGEST,
        META_SERVER,
        META_OF_PROCFILE,
        META_WEB_COMMAND,
    ];
    meta.retain(|name, _| !of_image.contains(&name.as_str()));
    meta.remove(META_RELEASE_COMMAND);
    meta.remove(crate::META_PREDESTROY);
    if build.meta.contains_key("git") {
        meta.retain(|name, _| !META_OF_COMMIT.contains(&name.as_str()));
    }
    meta.remove(META_CRON);
    meta.extend(build.meta.clone());
    let mut release = Release {
        app_id: app.id.clone(),
        artifacts: build.runner.iter().chain(&slug.id).cloned().collect(),
        env: old.env,
        meta,
        processes: processes(&app.name, slug, &old.processes),
        ..Release::default()
    };
    add_variables(build, &mut release);
    crate::apply_slug_port(current.unwrap_or(&Release::default()), &mut release);
    release
}

/// The process types a slug brings.
fn types(slug: &Artifact) -> impl Iterator<Item = &str> {
    let types = slug.meta.get(META_TYPES).map_or("", String::as_str);
    types.split(',').map(str::trim).filter(|name| !name.is_empty())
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
    if let Some(limits) = old.get(BUILDER) {
        processes.entry(BUILDER.to_owned()).or_insert_with(|| limits.clone());
    }
    processes
}

fn process(app: &str, name: &str, mut process: ProcessType) -> ProcessType {
    process.args = [SLUG_INIT, "start", name].map(str::to_owned).into();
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
            vec![Port { port: DEFAULT_PORT, proto: "tcp".to_owned(), service: Some(registered) }];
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
        let command = |name: &str, text: &str| (name.to_owned(), shell(&Release::default(), text));
        let commands = [
            (WEB.to_owned(), Vec::new()),
            command("worker", "work $A"),
            command("admin-web", "admin"),
        ];
        add_types("demo", &commands.into(), &BTreeMap::new(), &mut release);
        assert_eq!(release.processes["web"], web);
        assert_eq!(release.processes["worker"].args, ["/bin/sh", "-c", "work $A"]);
        assert_eq!(release.processes["admin-web"].service, "demo-admin-web");
        assert_eq!(release.meta[META_OF_PROCFILE], "admin-web,worker");

        let old = std::mem::take(&mut release.meta);
        add_types("demo", &[command("worker", "other")].into(), &old, &mut release);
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
        let old = [("web", web), ("gone", ProcessType::default()), (BUILDER, limits.clone())];
        let old = old.map(|(name, process)| (name.to_owned(), process)).into();
        let new = processes("demo", &slug(Some("web,admin-web,worker")), &old);
        let names: Vec<_> = new.keys().map(String::as_str).collect();
        assert_eq!(names, ["admin-web", BUILDER, "web", "worker"]);
        assert_eq!((&new["web"].service[..], &new["web"].ports), ("mine", &vec![port]));
        assert_eq!(new["web"].args, ["/runner/init", "start", "web"]);
        assert_eq!(new["admin-web"].service, "demo-admin-web");
        assert_eq!(new["admin-web"].ports[0].port, 8080);
        assert!(new["worker"].ports.is_empty() && new["worker"].service.is_empty());
        assert_eq!(new[BUILDER], limits);
        assert!(processes("demo", &slug(None), &BTreeMap::new()).is_empty());
    }

    #[test]
    fn a_slug_gets_the_apps_port_unless_it_runs_on_another() {
        let runner = "0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().ok();
        let build = BuildResult { runner, ..BuildResult::default() };
        let slug = slug(Some("web,admin-web"));
        let push =
            |current: &Release| plan(&App::default(), Some(current), true, &build, &slug).0.release;
        let ports = |release: &Release| {
            ["web", "admin-web"].map(|name| release.processes[name].ports[0].port)
        };
        let env = BTreeMap::from([("PORT".to_owned(), "80".to_owned())]);

        let first = push(&Release { env: env.clone(), ..Release::default() });
        assert_eq!(ports(&first), [80, 8080]);
        assert_eq!(ports(&push(&first)), [80, 8080]);

        let with_unused_variable = Release { env, ..push(&Release::default()) };
        assert_eq!(ports(&push(&with_unused_variable)), [8080, 8080]);
    }

    #[test]
    fn the_first_counts_are_those_of_the_formation() {
        let counts = |formation: &[(&str, u32)], is_scaled| {
            let build = BuildResult {
                runner: Some("0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().unwrap()),
                formation: formation.iter().map(|(name, n)| ((*name).to_owned(), *n)).collect(),
                ..BuildResult::default()
            };
            let planned = plan(&App::default(), None, is_scaled, &build, &slug(Some("web,worker")));
            Vec::from_iter(planned.0.first_counts.iter().map(|(name, n)| format!("{name}={n}")))
        };
        assert_eq!(counts(&[], false), ["web=1"]);
        assert_eq!(counts(&[("worker", 2), ("clock", 1)], false), ["web=1", "worker=2"]);
        assert_eq!(counts(&[("web", 0)], false), [""; 0]);
        assert_eq!(counts(&[("worker", 2)], true), [""; 0]);
    }

    #[test]
    fn a_build_forgets_the_source_of_the_previous_one() {
        let meta = ["git", META_GIT_URL, META_IMAGE_SOURCE, "mine"];
        let meta = meta.map(|key| (key.to_owned(), "x".to_owned())).into();
        let current = Release { meta, ..Release::default() };
        for runner in [None, "0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().ok()] {
            let meta = [("git".to_owned(), "true".to_owned())].into();
            let build = BuildResult { runner, meta, ..BuildResult::default() };
            let (planned, _) = plan(&App::default(), Some(&current), true, &build, &slug(None));
            assert_eq!(planned.release.meta.keys().collect::<Vec<_>>(), ["git", "mine"]);
        }
    }
}
