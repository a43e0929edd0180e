//! What a source contains, for the errors about a missing app.

use std::collections::VecDeque;
use std::path::Path;
use std::{fmt, fs};

use controller_api::PROJECT_PATH;

/// Files that mark a directory as an app.
const APP_MARKERS: [&str; 21] = [
    "Dockerfile",
    "package.json",
    "requirements.txt",
    "pyproject.toml",
    "Pipfile",
    "manage.py",
    "Gemfile",
    "go.mod",
    "composer.json",
    "index.php",
    "pom.xml",
    "build.gradle",
    "build.gradle.kts",
    "Cargo.toml",
    "deno.json",
    "deno.jsonc",
    "hugo.toml",
    "hugo.yaml",
    "mix.exs",
    "Procfile",
    "index.html",
];
/// The same for .NET, whose project files are named after the project.
const PROJECT_EXTENSIONS: [&str; 4] = [".csproj", ".fsproj", ".sln", ".slnx"];
/// Directories with other people's code.
const SKIPPED: [&str; 3] = ["node_modules", "vendor", "venv"];
/// How deep and in how many directories apps are searched.
const MAX_DEPTH: usize = 3;
const MAX_SEARCHED: usize = 2000;
/// How many entries of each list a message has.
const SHOWN: usize = 12;

/// The top level of a source, and the directories that look like apps.
#[derive(Debug)]
pub struct Contents {
    /// The directory that was built. It is empty for the repository's root.
    base: String,
    names: Vec<String>,
    /// Each directory with its marker, the shallowest first.
    apps: Vec<(String, String)>,
    pub(crate) compose_file: Option<&'static str>,
}

impl Contents {
    /// `root` holds the repository's directory `base`.
    pub(crate) fn read(root: &Path, base: &str) -> Self {
        let slash = |(name, is_dir)| if is_dir { format!("{name}/") } else { name };
        let names = entries(root).into_iter().map(slash).collect();
        let compose_file = slug::COMPOSE_FILES.into_iter().find(|file| root.join(file).is_file());
        let (mut apps, mut queue) = (Vec::new(), VecDeque::from([(String::new(), 1)]));
        for _ in 0..MAX_SEARCHED {
            let Some((parent, depth)) = queue.pop_front() else { break };
            for (name, is_dir) in entries(&root.join(&parent)) {
                if !is_dir || name.starts_with('.') || SKIPPED.contains(&name.as_str()) {
                    continue;
                }
                let path = format!("{parent}{name}");
                match find_marker(&root.join(&path)) {
                    Some(marker) if base.is_empty() => apps.push((path, marker)),
                    Some(marker) => apps.push((format!("{base}/{path}"), marker)),
                    None if depth < MAX_DEPTH => queue.push_back((format!("{path}/"), depth + 1)),
                    None => {}
                }
            }
        }
        apps.truncate(SHOWN);
        Self { base: base.to_owned(), names, apps, compose_file }
    }

    pub(crate) fn directories(&self) -> Vec<String> {
        self.apps.iter().map(|(path, _)| path.clone()).collect()
    }

    pub(crate) fn listing(&self) -> String {
        let rest = self.names.len().saturating_sub(SHOWN);
        let more = if rest > 0 { format!(" and {rest} more") } else { String::new() };
        let names = self.names[..self.names.len() - rest].join(", ");
        match self.base.as_str() {
            "" if names.is_empty() => "the repository is empty".to_owned(),
            "" => format!("the repository's root contains: {names}{more}"),
            base => format!("the directory {base} contains: {names}{more}"),
        }
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.listing())?;
        if let Some(file) = self.compose_file {
            write!(f, "\n{file} is not read: deploy it with `flynn compose up`")?;
        }
        let directory = match self.apps.as_slice() {
            [] => return Ok(()),
            [(only, _)] => only.as_str(),
            _ => "DIRECTORY",
        };
        let apps = self.apps.iter().map(|(name, marker)| format!("{name} (contains {marker})"));
        write!(
            f,
            "\nto build a subdirectory, run `flynn env set {PROJECT_PATH}={directory}` and deploy again. Candidates: {}",
            Vec::from_iter(apps).join(", ")
        )
    }
}

fn find_marker(directory: &Path) -> Option<String> {
    let is_project = |name: &String| PROJECT_EXTENSIONS.iter().any(|end| name.ends_with(end));
    let marker = APP_MARKERS.into_iter().find(|marker| directory.join(marker).is_file());
    let project = || entries(directory).into_iter().map(|(name, _)| name).find(is_project);
    marker.map(str::to_owned).or_else(project)
}

/// The sorted names, and whether each is a directory. A link is not.
fn entries(directory: &Path) -> Vec<(String, bool)> {
    let describe = |entry: fs::DirEntry| {
        let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
        (entry.file_name().to_string_lossy().into_owned(), is_dir)
    };
    let mut entries: Vec<_> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(describe).collect();
    entries.sort();
    entries
}
