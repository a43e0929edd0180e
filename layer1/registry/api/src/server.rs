//! Whether an image runs a server, and on which port an image or a slug listens.

use controller_api::{Artifact, ProcessCounts, ProcessType, Release};
use kit_artifact::{DEFAULT_ENTRYPOINT, ImageManifest};
use kit_oci::ImageFacts;

use crate::{BUILDER, DEFAULT_PORT, WEB, main_type, manifest};

/// Metadata of releases: `true` or `false` if the user has said whether the image runs a server.
pub const META_SERVER: &str = "image.server";
const PORT: &str = "PORT";
const WORKER: &str = "worker";
/// The process type that runs once before a deployment.
const RELEASE: &str = "release";

/// Makes the app's PORT the port of its HTTP process type.
pub fn apply_port(release: &mut Release) {
    let Some(number) = stated_port(release).and_then(parse) else { return };
    let main = main_type(&release.processes);
    if let Some(port) = release.processes.get_mut(main).and_then(|it| it.ports.first_mut()) {
        port.port = number;
    }
}

/// Applies the app's PORT to the release of a new slug, which follows `old`. A running app keeps its port unless the
/// build changes the variable, because other apps may connect to that port.
pub fn apply_slug_port(old: &Release, release: &mut Release) {
    let was_served = old.processes.get(WEB).is_some_and(|web| !web.service.is_empty());
    let is_running = was_served && !old.artifacts.is_empty();
    let keeps_port = is_running && stated_port(old) == stated_port(release);
    if release.processes.contains_key(WEB) && !keeps_port {
        apply_port(release);
    }
}

/// Returns a slug's HTTP process type to the default port, unless its port in `old` did not come from PORT.
pub fn reset_slug_port(old: &Release, release: &mut Release) {
    let stated = stated_port(old).and_then(parse);
    let main = main_type(&release.processes);
    if let Some(port) = release.processes.get_mut(main).and_then(|main| main.ports.first_mut())
        && stated.is_none_or(|number| number == port.port)
    {
        port.port = DEFAULT_PORT;
    }
}

/// Returns the HTTP process type to the port that the image would get in a new app.
pub fn reset_port(release: &mut Release, image: &Artifact) {
    let (image, main) = (manifest(image), main_type(&release.processes));
    let facts = ImageFacts::from_manifest(&image);
    if let Some(port) = release.processes.get_mut(main).and_then(|it| it.ports.first_mut()) {
        port.port = crate::port(&facts, own_port(&image), &ProcessType::default());
    }
}

/// The app's PORT, as its HTTP process type sees it. It may not be a number.
pub fn stated_port(release: &Release) -> Option<&str> {
    let main = release.processes.get(main_type(&release.processes));
    let stated = main.and_then(|main| main.env.get(PORT)).or(release.env.get(PORT));
    stated.map(|text| text.trim()).filter(|text| !text.is_empty())
}

/// The image's own `ENV PORT`.
pub(crate) fn own_port(image: &ImageManifest) -> Option<u16> {
    parse(image.entrypoints.get(DEFAULT_ENTRYPOINT)?.env.get(PORT)?)
}

fn parse(text: &str) -> Option<u16> {
    text.parse().ok().filter(|number| *number != 0)
}

/// The process type that a new app starts with. If only other types are named and nothing hints at a server, that is
/// `worker` or the only one of them.
pub(crate) fn first_type(release: &Release, image: &ImageManifest) -> Option<String> {
    let main = main_type(&release.processes);
    let names = release.processes.keys().map(String::as_str);
    let others: Vec<_> = names.filter(|name| ![main, BUILDER, RELEASE].contains(name)).collect();
    let command = image.entrypoints.get(DEFAULT_ENTRYPOINT).map_or(&[][..], |it| &it.args);
    let has_server =
        release.meta.get(META_SERVER).map(|said| said == "true").unwrap_or_else(|| {
            others.is_empty()
                || !ImageFacts::from_manifest(image).ports.is_empty()
                || stated_port(release).is_some()
                || own_port(image).is_some()
                || command.iter().any(|word| word.contains(PORT))
        });
    let first = match others[..] {
        _ if has_server => Some(main),
        [only] => Some(only),
        _ => others.iter().copied().find(|name| *name == WORKER),
    };
    first.map(str::to_owned)
}

/// The processes to start if the app was never scaled.
pub fn first_counts(release: &Release, image: &Artifact) -> ProcessCounts {
    first_type(release, &manifest(image)).map(|name| (name, 1)).into_iter().collect()
}

/// A notice about the port that gets requests, or about why the HTTP process type is not started. `counts` are the
/// first counts of an app that was never scaled.
pub fn explain_server(
    release: &Release,
    image: &Artifact,
    counts: Option<&ProcessCounts>,
) -> String {
    let main = main_type(&release.processes);
    if counts.is_some_and(|counts| !counts.contains_key(main)) {
        return format!(
            "Not starting {main}: no server is declared. If the image has one: flynn scale {main}=1"
        );
    }
    let port = release.processes.get(main).and_then(|main| main.ports.first());
    let port = port.map_or(0, |port| port.port);
    let exposed = ImageFacts::from_manifest(&manifest(image)).ports;
    let exposed: Vec<_> = exposed.iter().map(u16::to_string).collect();
    let reason = match stated_port(release) {
        Some(text) if parse(text).is_some() => {
            return format!("Requests go to port {port}, the app's PORT");
        }
        Some(text) => format!("the app's PORT {text:?} is not a port number"),
        None if exposed.is_empty() => "the image exposes none".to_owned(),
        None => format!("the image exposes {}", exposed.join(", ")),
    };
    format!("Requests go to port {port} ({reason}). For another port: flynn env set PORT=NUMBER")
}

/// The next step after a deployment of an image failed because of where its process listens.
pub fn port_hint(error: &str) -> Option<&'static str> {
    error.contains(host_api::WRONG_ADDRESS_PREFIX).then_some(
        "the server must listen on 0.0.0.0. For another port, run `flynn env set PORT=NUMBER`. \
         For an image without a server, use `flynn deploy --no-web`, or a Procfile with only `worker: COMMAND`",
    )
}

#[cfg(test)]
mod tests {
    use controller_api::App;
    use serde_json::{Value, json};

    use super::*;

    /// The port of `web` and the first process type, for an image configuration and the app's settings.
    fn deployed(config: &Value, port: &str, types: &[&str]) -> (u16, String, Release) {
        let config = json!({"config": config}).to_string();
        let config = kit_oci::ImageConfig::parse(config.as_bytes()).unwrap();
        let manifest = serde_json::to_value(kit_oci::image_manifest(&config, Vec::new()).unwrap());
        let image = Artifact { manifest: manifest.ok(), ..Artifact::default() };
        let release = crate::release_with(&App::default(), None, &image, |release| {
            release.env.insert(PORT.to_owned(), port.to_owned());
            release
                .processes
                .extend(types.iter().map(|name| ((*name).to_owned(), Default::default())));
        });
        let first = first_counts(&release, &image).into_keys().collect();
        (release.processes["web"].ports[0].port, first, release)
    }

    #[test]
    fn the_apps_port_wins_over_the_images() {
        let exposed = json!({"ExposedPorts": {"80/tcp": {}, "3000/tcp": {}}});
        for (config, port, want) in [
            (&exposed, "", 80),
            (&exposed, "3000", 3000),
            (&exposed, "http", 80),
            (&json!({}), "9000", 9000),
            (&json!({"Env": ["PORT=4000"]}), "", 4000),
            (&json!({}), "0", 8080),
        ] {
            assert_eq!(deployed(config, port, &[]).0, want, "{config} {port}");
        }
    }

    #[test]
    fn an_image_without_a_server_starts_its_worker() {
        for (config, port, types, want) in [
            (json!({}), "", &[][..], "web"),
            (json!({}), "", &["release"], "web"),
            (json!({}), "", &["bot", "release"], "bot"),
            (json!({}), "", &["clock", "worker"], "worker"),
            (json!({}), "", &["clock", "console"], ""),
            (json!({}), "3000", &["worker"], "web"),
            (json!({"ExposedPorts": {"80/tcp": {}}}), "", &["worker"], "web"),
            (json!({"Cmd": ["sh", "-c", "serve $PORT"]}), "", &["worker"], "web"),
        ] {
            assert_eq!(deployed(&config, port, types).1, want, "{config} {types:?}");
        }
        let (_, _, release) = deployed(&json!({"Volumes": {"/data": {}}}), "", &["bot"]);
        assert_eq!(release.processes["bot"].volumes[0].path, "/data");
    }
}
