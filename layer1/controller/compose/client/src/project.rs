//! Turns a directory into a request, and uploads the build contexts that the controller lacks.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Seek as _};

use compose_file::{BuildContext, Entry, Options, ProjectPath, Snapshot, Source};
use controller_api::{Client, ComposeFile, ComposePlan, ComposeSource, REGISTRY_AUTH};
use tokio_util::io::ReaderStream;

use crate::context::{Packed, Recipe};
use crate::render::printable;
use crate::{Directory, Error, Output};

/// How many skipped links of a context are named.
const MAX_NAMED: usize = 5;

#[derive(Debug)]
pub struct Project {
    pub source: ComposeSource,
    /// The given name, or else `COMPOSE_PROJECT_NAME`, the file's `name` or the directory's. It may contain `_`.
    pub name: String,
    directory: Directory,
    /// With their digests, by the names in a plan's `uploads`.
    recipes: BTreeMap<String, (Recipe, String)>,
}

struct Disk<'a> {
    directory: &'a Directory,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

impl Source for Disk<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        (self.variable)(name)
    }

    fn read(&self, path: &ProjectPath) -> Result<Entry, String> {
        self.directory.entry(path.as_str()).map_err(|error| error.to_string())
    }
}

/// Completes `source`, which has the options, with the files, variables and contexts that the project uses. It blocks.
pub fn read(
    directory: &Directory,
    name: Option<&str>,
    source: ComposeSource,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Project, Error> {
    read_selected(directory, name, source, &[], variable)
}

/// Like [`read`], for a request that selects `services`, which may be in inactive profiles.
pub fn read_selected(
    directory: &Directory,
    name: Option<&str>,
    mut source: ComposeSource,
    services: &[String],
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Project, Error> {
    let options = options(directory, name, &source, services);
    let collected = compose_file::collect(&Disk { directory, variable }, &options);
    let (model, snapshot) = collected.map_err(|errors| invalid(&errors))?;
    add_snapshot(&mut source, snapshot);
    source
        .variables
        .extend(model.registry_auth.clone().map(|text| (REGISTRY_AUTH.to_owned(), text)));
    source.base_images.clear();
    let mut recipes = crate::layers::add(directory, &model, &mut source);
    let mut digests = BTreeMap::<Recipe, String>::new();
    for (service, build) in
        model.services.iter().filter_map(|(name, it)| Some((name, it.build.as_ref()?)))
    {
        // The plan refuses the other contexts.
        let BuildContext::Path(path) = &build.context else { continue };
        if path.is_host_path() {
            continue;
        }
        let failed = |source| Error::Context { service: service.clone(), source };
        let mut recipe = Recipe::new(directory, path, build).map_err(failed)?;
        let mut images = build.base_images(&kit_text::decode_lossy(&recipe.dockerfile));
        images.retain(|_, image| is_built_by_another(&model, service, image));
        if !images.is_empty() {
            recipe.is_dependent = true;
            source.base_images.insert(service.clone(), images);
        }
        let digest = match digests.get(&recipe) {
            Some(known) => known.clone(),
            None => recipe.pack(directory, io::sink()).map_err(failed)?.context.digest,
        };
        source.contexts.insert(service.clone(), digest.clone());
        digests.insert(recipe.clone(), digest.clone());
        recipes.insert(service.clone(), (recipe, digest));
    }
    Ok(Project { source, name: model.name, directory: directory.clone(), recipes })
}

/// As in Docker, an image that the service itself is tagged with comes from a registry.
fn is_built_by_another(model: &compose_file::Project, service: &str, image: &str) -> bool {
    let builders = model.builders_of(image);
    !builders.is_empty() && builders.iter().all(|it| it.name != service)
}

/// The name that [`read`] would give the project. It reads no mounted files and no contexts.
pub fn project_name(
    directory: &Directory,
    source: &ComposeSource,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<String, Error> {
    let model =
        compose_file::load(&Disk { directory, variable }, &options(directory, None, source, &[]));
    model.map(|model| model.name).map_err(|errors| invalid(&errors))
}

/// The project's model, and the merged tree of its files.
pub fn merge(
    directory: &Directory,
    name: &str,
    source: &ComposeSource,
    services: &[String],
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<(compose_file::Project, compose_file::Node), Error> {
    let options = options(directory, Some(name), source, services);
    compose_file::merge(&Disk { directory, variable }, &options).map_err(|errors| invalid(&errors))
}

fn options(
    directory: &Directory,
    name: Option<&str>,
    source: &ComposeSource,
    services: &[String],
) -> Options {
    Options {
        files: source.compose_files.clone(),
        project_directory: source.project_directory.clone(),
        env_files: source.env_files.clone(),
        profiles: source.profiles.iter().cloned().collect(),
        services: services.to_vec(),
        name: name.map(str::to_owned),
        directory_name: directory.name(),
    }
}

fn invalid(errors: &compose_file::Errors) -> Error {
    Error::Invalid(errors.to_string().lines().map(printable).collect::<Vec<_>>().join("\n"))
}

fn add_snapshot(source: &mut ComposeSource, snapshot: Snapshot) {
    let Snapshot { variables, files, directories, too_large } = snapshot;
    source.variables.extend(variables);
    for path in directories {
        source.files.insert(path, ComposeFile { is_directory: true, ..ComposeFile::default() });
    }
    for path in too_large {
        source.files.insert(path, ComposeFile { is_too_large: true, ..ComposeFile::default() });
    }
    for (path, file) in files {
        let (is_executable, mode) = (file.executable, file.mode);
        source
            .files
            .insert(path, ComposeFile { is_executable, mode, ..ComposeFile::new(file.bytes) });
    }
}

impl Project {
    /// Uploads the contexts that the plan lists, each digest once.
    pub async fn upload(
        &self,
        client: &Client,
        plan: &ComposePlan,
        output: &mut impl Output,
    ) -> Result<(), Error> {
        let mut uploaded = Vec::new();
        for service in &plan.uploads {
            let known = self.recipes.get(service);
            let Some((recipe, digest)) = known.filter(|it| !uploaded.contains(&&it.1)) else {
                continue;
            };
            let is_directory = service.starts_with("./");
            let failed = |source| match is_directory {
                true => Error::Read { path: service.clone(), source },
                false => Error::Context { service: service.clone(), source },
            };
            let what = if is_directory { "directory" } else { "build context" };
            let (packed, file) = self.pack(recipe.clone(), digest).await.map_err(failed)?;
            let megabytes = packed.context.size as f64 / f64::from(1 << 20);
            let line = format!("{service}: uploading the {what} ({megabytes:.1} MiB)");
            output.line(&printable(&line)).await;
            for link in packed.skipped_links.iter().take(MAX_NAMED) {
                let line = format!("{service}: skipping {link}, a link that leaves the {what}");
                output.line(&printable(&line)).await;
            }
            if let Some(more @ 1..) = packed.skipped_links.len().checked_sub(MAX_NAMED) {
                output.line(&printable(&format!("{service}: skipping {more} more links"))).await;
            }
            let tar = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 256 << 10);
            client.upload_build_context(&plan.team, &packed.context, tar).await?;
            uploaded.push(digest);
        }
        Ok(())
    }

    /// Only a context that has to be uploaded is written to disk.
    async fn pack(&self, recipe: Recipe, digest: &str) -> io::Result<(Packed, std::fs::File)> {
        let directory = self.directory.clone();
        let packing = tokio::task::spawn_blocking(move || {
            let mut file = tempfile::tempfile()?;
            let packed = recipe.pack(&directory, BufWriter::new(&mut file))?;
            file.rewind().map(|()| (packed, file))
        });
        let (packed, file) = packing.await.map_err(io::Error::other)??;
        if packed.context.digest != digest {
            let text = "its files changed after the plan: try again, or exclude them from a build in .dockerignore";
            return Err(io::Error::other(text));
        }
        Ok((packed, file))
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::directory::tests::tree;

    #[test]
    fn a_request_has_only_what_the_project_uses() {
        let compose = "services:\n  web: {build: app, volumes: [./app.conf:/etc/app.conf]}\n  \
            worker: {build: app}\n  db: {image: 'postgres:${VERSION}'}\n";
        let root = tree(&[
            ("compose.yaml", compose),
            ("app.conf", "x"),
            ("app/Dockerfile", "FROM scratch"),
            (".env", "BUILD_REGISTRY_AUTH=a:b@c"),
            ("unused", ""),
        ]);
        let directory = Directory::confined(root.path()).unwrap();
        let variable = |name: &str| ["VERSION", "UNUSED"].contains(&name).then(|| "1".to_owned());
        let Project { source, name, .. } =
            read(&directory, Some("shop"), ComposeSource::default(), &variable).unwrap();
        assert_eq!(name, "shop");
        let files = source.files.iter().filter(|(_, file)| !file.is_directory);
        assert_eq!(
            Vec::from_iter(files.map(|(path, _)| path)),
            [".env", "app.conf", "compose.yaml"]
        );
        assert_eq!(Vec::from_iter(source.variables.keys()), [REGISTRY_AUTH, "VERSION"]);
        assert_eq!(Vec::from_iter(source.contexts.keys()), ["web", "worker"]);
        assert_eq!(source.contexts["web"], source.contexts["worker"]);
    }

    #[test]
    fn a_request_names_the_images_of_the_project_that_a_dockerfile_uses() {
        let compose = "services:\n  base: {build: base, image: 'acme/base'}\n  tools: {build: base}\n  \
            web: {build: {context: web, target: Last, args: {GIVEN: acme/base}}, image: ghost}\n";
        for (dockerfile, is_dependent) in [
            ("FROM acme/base", true),
            ("from --platform=linux/amd64 \\\n# why\n  docker.io/acme/base:latest as build", true),
            ("FROM shop_tools", true),
            ("\u{feff}FROM acme/base\r\n", true),
            ("ARG NAME=base\nFROM acme/${NAME}:${TAG:-latest}", true),
            ("ARG GIVEN=debian\nFROM $GIVEN", true),
            ("FROM debian\nCOPY --from=shop-tools /a /a", true),
            ("FROM debian\nRUN --mount=type=bind,from=acme/base,target=/a true", true),
            ("FROM acme/base:2", false),
            ("FROM acme/base@sha256:0123", false),
            ("FROM ghost", false),
            ("FROM debian AS last\nFROM acme/base", false),
            ("FROM debian AS last\nCOPY --from=acme/base /a /a\nFROM debian", true),
            ("FROM debian AS shop-tools\nFROM shop-tools\n# FROM acme/base", false),
            ("FROM debian\nRUN python <<END\nfrom shop_tools import main\nEND", false),
        ] {
            let root = tree(&[
                ("compose.yaml", compose),
                ("base/Dockerfile", "FROM scratch"),
                ("web/Dockerfile", dockerfile),
            ]);
            let directory = Directory::confined(root.path()).unwrap();
            let project =
                read(&directory, Some("shop"), ComposeSource::default(), &|_| None).unwrap();
            assert_eq!(
                project.source.base_images.contains_key("web"),
                is_dependent,
                "{dockerfile}"
            );
            let mut packed = Vec::new();
            project.recipes["web"].0.pack(&directory, &mut packed).unwrap();
            let is_buildable_without_them = packed.starts_with(b"Dockerfile\0");
            assert_eq!(is_buildable_without_them, !is_dependent, "{dockerfile}");
        }
    }

    #[test]
    fn only_mounted_files_have_their_mode() {
        use std::os::unix::fs::PermissionsExt as _;
        let compose = "services: {web: {image: a, volumes: ['./key:/key', './usual:/usual']}}";
        let root = tree(&[("compose.yaml", compose), ("key", "k"), ("usual", "u"), (".env", "")]);
        let modes = [("key", 0o600), ("usual", 0o664), (".env", 0o600)];
        for (name, mode) in modes {
            let mode = std::fs::Permissions::from_mode(mode);
            std::fs::set_permissions(root.path().join(name), mode).unwrap();
        }
        let directory = Directory::open(root.path()).unwrap();
        let source =
            read(&directory, Some("a"), ComposeSource::default(), &|_| None).unwrap().source;
        assert_eq!(modes.map(|(name, _)| source.files[name].mode), [Some(0o600), None, None]);
    }
}
