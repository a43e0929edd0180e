//! Refuses a slug whose file server would publish the sources of a project that is built. Every buildpack's default
//! command and every Procfile passes this check.

use std::path::{Path, PathBuf};

use slug::{DocumentRoot, SlugInfo};

use crate::context::Build;
use crate::error::BuildError;
use crate::layout::Layout;

/// The files of site generators, whose sources are never the site. All paths of an entry must exist.
const GENERATOR_FILES: [&[&str]; 27] = [
    // Jekyll, Hexo, Eleventy and Lume
    &["_config.yml"],
    &["_config.yaml"],
    &["_config.toml"],
    &["_config.ts"],
    &["_drafts"],
    &["_layouts"],
    &["_posts"],
    // The files of Hugo and Zola.
    &["hugo.toml"],
    &["hugo.yaml"],
    &["hugo.yml"],
    &["hugo.json"],
    &["config/_default"],
    &["config.toml", "content"],
    &["config.yaml", "content"],
    &["config.yml", "content"],
    &["zola.toml"],
    // The files of other generators.
    &["_quarto.yml"],
    &["angular.json"],
    &["antora-playbook.yml"],
    &["book.toml"],
    &["conf.py", "index.rst"],
    &["config.rb", "source"],
    &["mkdocs.yml"],
    &["mkdocs.yaml"],
    &["nanoc.yaml"],
    &["pelicanconf.py"],
    &["Trunk.toml"],
];
/// The same for JavaScript tools, without the extension.
const GENERATOR_SCRIPTS: [&str; 9] = [
    ".eleventy",
    "astro.config",
    "docusaurus.config",
    "eleventy.config",
    "gatsby-config",
    "next.config",
    "nuxt.config",
    "svelte.config",
    "vite.config",
];
const SCRIPT_EXTENSIONS: [&str; 6] = ["js", "mjs", "cjs", "ts", "mts", "cts"];
/// The files of projects that may be built in place, so that their root can be the site.
const MANIFESTS: [&str; 10] = [
    "build.gradle",
    "build.gradle.kts",
    "Cargo.toml",
    "composer.json",
    "elm.json",
    "Gemfile",
    "go.mod",
    "pom.xml",
    "pyproject.toml",
    "requirements.txt",
];
/// The same for a `package.json`, as JSON pointers.
const PACKAGE_MEMBERS: [&str; 6] = [
    "/scripts/build",
    "/scripts/heroku-postbuild",
    "/dependencies/parcel",
    "/dependencies/vite",
    "/devDependencies/parcel",
    "/devDependencies/vite",
];

const SELECT_OUTPUT: &str = "set the output directory as \"root\" in static.json or Staticfile, or with \
    `web: /runner/static DIRECTORY` in the Procfile";
const GENERATE: &str = "Hugo runs if no Procfile or buildpack setting overrides it, and a Node.js or Python generator \
    if it is among the app's dependencies. For other generators, commit the output or use a Dockerfile. If the file is \
    unused, list it in .slugignore";
const IN_PLACE: &str = "To publish all files of a site that is built in place, set it to \".\"";

/// Returns the published directories, relative to the app.
pub(crate) fn check(build: &Build<'_>, info: &SlugInfo) -> Result<Vec<PathBuf>, BuildError> {
    let layout = build.layout;
    let mut directories = Vec::new();
    for name in info.static_types() {
        // The jobs of a workspace member start in its directory.
        let project = layout.app_text(".flynn/project")?.unwrap_or_default();
        let project = Path::new(project.trim_end_matches('\n'));
        let static_json = read(layout, &project.join("static.json"))?;
        let staticfile = read(layout, &project.join("Staticfile"))?;
        let command = info.command(name).unwrap_or_default();
        let root = DocumentRoot::new(command, static_json.as_deref(), staticfile.as_deref());
        let directory = project.join(&root.path);
        directories.push(directory.clone());
        let refuse = |file: &str, advice: &str| BuildError::SourceServed {
            process: name.to_owned(),
            file: Path::new(&root.path).join(file),
            hint: format!("{SELECT_OUTPUT}. {advice}"),
        };
        if let Some(file) = find_generator_file(&layout.app.join(&directory)) {
            return Err(refuse(&file, GENERATE));
        }
        let Some(file) = find_manifest(layout, &directory)? else { continue };
        if !root.is_explicit {
            return Err(refuse(file, IN_PLACE));
        }
        build.output.warning(&format!(
            "The {name} process publishes every file in the directory of {}, including source files",
            Path::new(&root.path).join(file).display()
        ));
    }
    Ok(directories)
}

fn read(layout: &Layout, path: &Path) -> Result<Option<String>, BuildError> {
    layout.app_text(&path.to_string_lossy())
}

fn find_generator_file(directory: &Path) -> Option<String> {
    let exists = |name: &str| directory.join(name).exists();
    let files = GENERATOR_FILES.into_iter().find(|names| names.iter().all(|name| exists(name)));
    let mut scripts = GENERATOR_SCRIPTS
        .into_iter()
        .flat_map(|stem| SCRIPT_EXTENSIONS.map(|extension| format!("{stem}.{extension}")));
    files.map(|names| names[0].to_owned()).or_else(|| scripts.find(|name| exists(name)))
}

fn find_manifest(layout: &Layout, directory: &Path) -> Result<Option<&'static str>, BuildError> {
    let package = read(layout, &directory.join("package.json"))?.unwrap_or_default();
    let package: serde_json::Value = serde_json::from_str(&package).unwrap_or_default();
    if PACKAGE_MEMBERS.into_iter().any(|member| package.pointer(member).is_some()) {
        return Ok(Some("package.json"));
    }
    Ok(MANIFESTS.into_iter().find(|name| layout.app.join(directory).join(name).exists()))
}
