//! Builds the release for a container image or a slug: the app's current settings with the new build and its port.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod build;
pub mod postdeploy;
mod server;
mod volumes;

use std::collections::BTreeMap;

use controller_api::{
    App, Artifact, HealthCheck, Port, ProcessType, Release, Service, service_name,
};
use kit_artifact::ImageManifest;
use kit_oci::{Digest, ImageFacts};

pub use server::{
    META_SERVER, apply_port, apply_slug_port, explain_server, first_counts, port_hint, reset_port,
    reset_slug_port, stated_port,
};
pub use volumes::{explain_new_volumes, unmounted_volumes};

/// The default process type for images.
pub const WEB: &str = "web";
/// The process type that older clients create in `flynn docker push`.
const OLD_CLIENTS: &str = "app";
/// The process type that holds the resource limits of builds.
const BUILDER: &str = "slugbuilder";
/// The entrypoint of slug processes, which images do not have.
const SLUG_PROGRAM: &str = "/runner/init";
/// Metadata of artifacts and releases: the image name, such as `nginx:1.27`.
pub const META_IMAGE: &str = controller_api::META_IMAGE;
/// Metadata of artifacts and releases: the digest of the image's manifest in the registry.
pub const META_DIGEST: &str = "image.digest";
/// Metadata of releases: the web command came from the repository, so it does not apply to another image.
pub const META_WEB_COMMAND: &str = "git.web_command";
/// Metadata of previews' releases: the script `pr-predestroy` of `app.json`.
pub const META_PREDESTROY: &str = "git.pr_predestroy";
/// Metadata keys and prefixes that describe a slug build.
const SLUG_META: [&str; 3] = ["git", "git.", "slugrunner."];
/// Health check types that are derived from the image. Checks of other types were set by users and are kept.
const IMAGE_CHECKS: [&str; 2] = [TCP, COMMAND];
const TCP: &str = "tcp";
const COMMAND: &str = "command";
/// The port for slugs, and for images that expose none. The process receives it in PORT.
const DEFAULT_PORT: u16 = 8080;

/// The release that runs `image`. It keeps the environment, limits and volumes of the current release. The image adds
/// the volumes that it declares.
pub fn release(app: &App, current: Option<&Release>, image: &Artifact) -> Release {
    release_with(app, current, image, |_| {})
}

/// Like [`release`]. `edit` adds variables and process types, which affect the port and who gets the volumes.
pub fn release_with(
    app: &App,
    current: Option<&Release>,
    image: &Artifact,
    edit: impl FnOnce(&mut Release),
) -> Release {
    let empty = Release::default();
    let (old, manifest) = (current.unwrap_or(&empty), manifest(image));
    let mut processes = processes(&manifest, &app.name, &old.processes);
    if old.meta.contains_key(META_WEB_COMMAND) {
        processes.entry(main_type(&old.processes).to_owned()).or_default().args.clear();
    }
    let mut release = Release { processes, ..bare_release(app, old, image) };
    edit(&mut release);
    server::apply_port(&mut release);
    let first = server::first_type(&release, &manifest);
    let first = first.unwrap_or_else(|| main_type(&release.processes).to_owned());
    volumes::add(&mut release, &first, &ImageFacts::from_manifest(&manifest).volumes);
    release
}

/// A release of `image` with the variables and the app's own metadata of `old`, but without process types.
pub fn bare_release(app: &App, old: &Release, image: &Artifact) -> Release {
    let mut meta = old.meta.clone();
    let of_old = [META_IMAGE, META_DIGEST, META_SERVER, controller_api::META_IMAGE_SOURCE];
    meta.retain(|name, _| !is_slug_metadata(name) && !of_old.contains(&name.as_str()));
    let of_image =
        image.meta.iter().filter(|(name, _)| [META_IMAGE, META_DIGEST].contains(&name.as_str()));
    meta.extend(of_image.map(|(name, value)| (name.clone(), value.clone())));
    Release {
        app_id: app.id.clone(),
        artifacts: image.id.iter().cloned().collect(),
        env: old.env.clone(),
        meta,
        ..Release::default()
    }
}

/// The process types for the image, based on the old ones. `web` serves HTTP, or `app` if an older client created it.
/// Types with their own command are kept; slug types are removed.
pub fn processes(
    image: &ImageManifest,
    app: &str,
    old: &BTreeMap<String, ProcessType>,
) -> BTreeMap<String, ProcessType> {
    let main = main_type(old);
    let mut processes: BTreeMap<_, _> = old
        .iter()
        .filter(|(name, process)| *name == BUILDER || !is_slug_process(process))
        .map(|(name, process)| (name.clone(), process.clone()))
        .collect();
    let before = old.get(main).cloned().unwrap_or_default();
    processes.insert(main.to_owned(), serving(image, app, main, before));
    processes
}

/// The ENTRYPOINT of an artifact's image, which is prepended to every command.
pub fn entrypoint(image: &Artifact) -> Vec<String> {
    ImageFacts::from_manifest(&manifest(image)).entrypoint
}

/// The digest of a release's image manifest. The registry keeps that manifest while the release exists.
pub fn digest_of(meta: &BTreeMap<String, String>) -> Option<Digest> {
    meta.get(META_DIGEST)?.parse().ok()
}

/// The process type that serves HTTP.
pub fn main_type(processes: &BTreeMap<String, ProcessType>) -> &'static str {
    let is_legacy = processes.contains_key(OLD_CLIENTS) && !processes.contains_key(WEB);
    if is_legacy { OLD_CLIENTS } else { WEB }
}

fn is_slug_metadata(meta: &str) -> bool {
    SLUG_META.iter().any(|name| meta == *name || (name.ends_with('.') && meta.starts_with(name)))
}

fn is_slug_process(process: &ProcessType) -> bool {
    process.args.first().is_some_and(|program| program == SLUG_PROGRAM)
}

/// Updates the HTTP process type to the image's port and health check.
fn serving(image: &ImageManifest, app: &str, name: &str, mut process: ProcessType) -> ProcessType {
    let (own_port, image) = (server::own_port(image), &ImageFacts::from_manifest(image));
    // Older clients copied the image's command. Clearing it selects the new image's command.
    if is_slug_process(&process) || name == OLD_CLIENTS {
        process.args.clear();
    }
    if process.service.is_empty() {
        process.service = service_name(app, WEB);
    }
    let number = port(image, own_port, &process);
    let registered =
        Service { name: process.service.clone(), create: true, check: Some(check(image)) };
    match process.ports.first_mut() {
        Some(port) => {
            port.port = number;
            let service = port.service.get_or_insert(registered);
            if service
                .check
                .as_ref()
                .is_none_or(|check| IMAGE_CHECKS.contains(&check.kind.as_str()))
            {
                service.check = Some(check(image));
            }
        }
        None => {
            let service = Some(registered);
            process.ports = vec![Port { port: number, proto: "tcp".to_owned(), service }];
        }
    }
    process
}

/// The image's HEALTHCHECK, or a TCP check.
fn check(image: &ImageFacts) -> HealthCheck {
    match &image.health {
        None => HealthCheck { kind: TCP.to_owned(), ..HealthCheck::default() },
        Some(health) => HealthCheck {
            kind: COMMAND.to_owned(),
            command: health.args.clone(),
            interval: health.interval.into(),
            timeout: health.timeout.into(),
            threshold: health.retries,
            ..HealthCheck::default()
        },
    }
}

/// Keeps the previous port unless the image exposes only other ports. `own` is the image's PORT.
fn port(image: &ImageFacts, own: Option<u16>, process: &ProcessType) -> u16 {
    let before = process.ports.first().map(|port| port.port).filter(|number| *number != 0);
    let is_right = |number: &u16| image.ports.is_empty() || image.ports.contains(number);
    let exposed = image.ports.first().copied();
    before.filter(is_right).or(exposed).or(own).unwrap_or(DEFAULT_PORT)
}

/// An invalid manifest is treated as empty.
fn manifest(image: &Artifact) -> ImageManifest {
    let stated = image.manifest.clone().unwrap_or_default();
    serde_json::from_value(stated).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(ports: &str) -> ImageManifest {
        let meta = [("image.ports".to_owned(), ports.to_owned())];
        ImageManifest { meta: meta.into(), ..ImageManifest::default() }
    }

    fn process(args: &[&str]) -> ProcessType {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        ProcessType { args, ..ProcessType::default() }
    }

    fn named<const N: usize>(pairs: [(&str, ProcessType); N]) -> BTreeMap<String, ProcessType> {
        pairs.map(|(name, process)| (name.to_owned(), process)).into()
    }

    #[test]
    fn a_new_app_serves_on_the_exposed_port() {
        for (ports, want) in [("[80,443]", 80), ("", 8080)] {
            let made = processes(&image(ports), "demo", &BTreeMap::new());
            assert_eq!(made.keys().collect::<Vec<_>>(), ["web"]);
            let (web, port) = (&made["web"], &made["web"].ports[0]);
            assert_eq!((web.args.len(), web.service.as_str(), port.port), (0, "demo-web", want));
            let service = port.service.as_ref().unwrap();
            assert_eq!((service.name.as_str(), service.create), ("demo-web", true));
        }
    }

    #[test]
    fn user_settings_and_commands_are_kept() {
        let worker = process(&["/work"]);
        let first = processes(&image("[80]"), "demo", &named([("worker", worker.clone())]));
        let mut web = first["web"].clone();
        web.args = vec!["/serve".to_owned()];
        web.omni = true;
        let old = named([("web", web.clone()), ("worker", worker.clone())]);
        let second = processes(&image("[443,80]"), "demo", &old);
        assert_eq!((&second["web"], &second["worker"]), (&web, &worker));
        let moved = processes(&image("[3000]"), "demo", &old);
        assert_eq!(moved["web"].ports[0].port, 3000, "nothing listens on the old port");
        assert_eq!(moved["web"].ports[0].service, web.ports[0].service);
    }

    #[test]
    fn slug_settings_are_removed() {
        let start = |name| process(&[SLUG_PROGRAM, "start", name]);
        let limits = process(&[]);
        let processes =
            named([("web", start("web")), ("clock", start("clock")), (BUILDER, limits)]);
        let meta = ["git", "git.commit", "slugrunner.stack", "github", "mine", META_DIGEST];
        let meta = meta.map(|name| (name.to_owned(), "x".to_owned())).into();
        let env = BTreeMap::from([("A".to_owned(), "1".to_owned())]);
        let current = Release { processes, meta, env: env.clone(), ..Release::default() };
        let app = App { name: "demo".to_owned(), ..App::default() };
        let meta = [(META_IMAGE.to_owned(), "demo:v2".to_owned())].into();
        let made = release(&app, Some(&current), &Artifact { meta, ..Artifact::default() });
        assert_eq!(made.processes.keys().collect::<Vec<_>>(), [BUILDER, "web"]);
        assert!(made.processes["web"].args.is_empty());
        assert_eq!(made.meta.keys().collect::<Vec<_>>(), ["github", META_IMAGE, "mine"]);
        assert_eq!(made.env, env);
    }

    #[test]
    fn an_image_adds_its_volumes_unless_they_were_removed() {
        let meta = [("image.volumes".to_owned(), r#"["/data"]"#.to_owned())];
        let manifest = ImageManifest { meta: meta.into(), ..ImageManifest::default() };
        let id = Some("0f0e0d0c-1111-4222-8333-abcdefabcdef".parse().unwrap());
        let manifest = serde_json::to_value(&manifest).ok();
        let image = Artifact { id, manifest, ..Artifact::default() };
        let app = App { name: "demo".to_owned(), ..App::default() };
        let earlier = release(&app, None, &Artifact { manifest: None, ..image.clone() });
        let mut first = release(&app, Some(&earlier), &image);
        assert_eq!(first.processes["web"].volumes[0].path, "/data");
        assert!(explain_new_volumes(None, &first).unwrap().contains("files in web:/data persist"));
        let second = release(&app, Some(&first), &image);
        assert_eq!(explain_new_volumes(Some(&first), &second), None);
        first.processes.get_mut("web").unwrap().volumes.clear();
        first.record_removed_volumes(second.volume_names());
        first.meta.insert("git".to_owned(), "true".to_owned());
        assert!(release(&app, Some(&first), &image).processes["web"].volumes.is_empty());
    }

    #[test]
    fn a_command_from_the_repository_ends_with_its_image() {
        let processes = named([("web", process(&["/old", "command"]))]);
        let mut old = Release { processes, ..Release::default() };
        let args = |old: &Release| {
            release(&App::default(), Some(old), &Artifact::default()).processes["web"].args.len()
        };
        assert_eq!(args(&old), 2);
        old.meta.insert(META_WEB_COMMAND.to_owned(), "true".to_owned());
        assert_eq!(args(&old), 0);
    }

    #[test]
    fn legacy_process_type_keeps_serving_http() {
        let old = named([("app", process(&["/old", "command"]))]);
        let made = processes(&image("[]"), "demo", &old);
        assert_eq!(made.keys().collect::<Vec<_>>(), ["app"]);
        assert_eq!((made["app"].args.len(), made["app"].service.as_str()), (0, "demo-web"));
    }
}
