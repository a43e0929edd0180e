//! Reads and compares the stored sources of compose projects, and describes the entries of template catalogs.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::{ComposeFile, ComposeSource, Template};

const DEFAULT_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// The unchanged lines that are shown around a change.
const CONTEXT: usize = 2;
/// The product of the line counts up to which two texts are aligned. Beyond it, all their lines count as changed.
const MAX_CELLS: usize = 1 << 20;

/// The changes of one file, or of the variables or options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceDifference {
    pub name: String,
    /// Each begins with `+`, `-` or a space, or is `@@` between two parts.
    pub lines: Vec<String>,
}

impl ComposeSource {
    /// The path of the first compose file.
    pub fn compose_path(&self) -> &str {
        let found = DEFAULT_FILES.into_iter().find(|name| self.files.contains_key(*name));
        self.compose_files.first().map(String::as_str).or(found).unwrap_or(DEFAULT_FILES[0])
    }

    /// The path of the env file that takes precedence over the others.
    pub fn env_path(&self) -> &str {
        self.env_files.last().map_or(".env", String::as_str)
    }

    /// `None` if the file is missing or is not text.
    pub fn text(&self, path: &str) -> Option<&str> {
        text(self.files.get(path)?)
    }

    /// What differs in `new`. The lines contain secrets.
    pub fn differences(&self, new: &Self) -> Vec<SourceDifference> {
        let (old, new) = (self.documents(), new.documents());
        let mut differences = Vec::new();
        for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let (before, after) = (old.get(name), new.get(name));
            if before == after {
                continue;
            }
            let mut lines = compare(&lines_of(before), &lines_of(after));
            if lines.is_empty() {
                lines.push(
                    " (it is empty, or its mode, line endings or binary content differ)".to_owned(),
                );
            }
            differences.push(SourceDifference { name: name.clone(), lines });
        }
        differences
    }

    /// The files, and the other fields as if they were files.
    fn documents(&self) -> BTreeMap<String, ComposeFile> {
        let variables = self.variables.iter().map(|(name, value)| format!("{name}={value}\n"));
        let options = (self.compose_files.iter().map(|it| format!("file {it}\n")))
            .chain(self.env_files.iter().map(|it| format!("env file {it}\n")))
            .chain(self.profiles.iter().map(|it| format!("profile {it}\n")))
            .chain(
                self.contexts.iter().map(|(name, it)| format!("build context of {name}: {it}\n")),
            );
        let mut documents = self.files.clone();
        documents.insert("(variables)".to_owned(), ComposeFile::new(variables.collect::<String>()));
        documents.insert("(options)".to_owned(), ComposeFile::new(options.collect::<String>()));
        documents
    }
}

fn text(file: &ComposeFile) -> Option<&str> {
    let is_content = !file.is_directory && !file.is_too_large;
    std::str::from_utf8(&file.data).ok().filter(|text| is_content && !text.contains('\0'))
}

fn lines_of(file: Option<&ComposeFile>) -> Vec<&str> {
    match file.map(text) {
        None => Vec::new(),
        Some(None) => vec!["(not text)"],
        Some(Some(text)) => text.lines().collect(),
    }
}

/// The changed lines with their context, by the longest common subsequence.
fn compare(old: &[&str], new: &[&str]) -> Vec<String> {
    let start = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(a, b)| a == b).count();
    let (left, right) = (&old[start..old.len() - end], &new[start..new.len() - end]);
    let mut marked = Vec::from_iter(old[..start].iter().map(|line| (' ', *line)));
    let (mut i, mut j, width) = (0, 0, right.len() + 1);
    if left.len().saturating_mul(right.len()) <= MAX_CELLS {
        let mut common = vec![0_u32; (left.len() + 1) * width];
        for (row, a) in left.iter().enumerate().rev() {
            for (column, b) in right.iter().enumerate().rev() {
                let at = row * width + column;
                common[at] = match a == b {
                    true => common[at + width + 1] + 1,
                    false => common[at + width].max(common[at + 1]),
                };
            }
        }
        while i < left.len() && j < right.len() {
            if left[i] == right[j] {
                marked.push((' ', left[i]));
                (i, j) = (i + 1, j + 1);
            } else if common[(i + 1) * width + j] >= common[i * width + j + 1] {
                marked.push(('-', left[i]));
                i += 1;
            } else {
                marked.push(('+', right[j]));
                j += 1;
            }
        }
    }
    marked.extend(left[i..].iter().map(|line| ('-', *line)));
    marked.extend(right[j..].iter().map(|line| ('+', *line)));
    marked.extend(old[old.len() - end..].iter().map(|line| (' ', *line)));

    let (mut lines, mut has_gap) = (Vec::new(), false);
    for (index, (mark, line)) in marked.iter().enumerate() {
        let near = &marked[index.saturating_sub(CONTEXT)..marked.len().min(index + CONTEXT + 1)];
        if near.iter().all(|(mark, _)| *mark == ' ') {
            has_gap = !lines.is_empty();
            continue;
        }
        lines.extend(std::mem::take(&mut has_gap).then(|| "@@".to_owned()));
        lines.push(format!("{mark}{line}"));
    }
    lines
}

/// A template's description in the `meta.json` of a catalog in Dokploy's format.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CatalogEntry {
    pub id: String,
    pub version: String,
    pub description: String,
    pub links: CatalogLinks,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct CatalogLinks {
    pub website: Option<String>,
}

impl CatalogEntry {
    /// A server's list of all templates, or the description in a template's directory.
    pub const FILE: &str = "meta.json";
    /// The subdirectory with the templates.
    pub const DIRECTORY: &str = "blueprints";

    /// Whether a template's name is safe as a segment of a path.
    pub fn is_valid_name(name: &str) -> bool {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        !name.is_empty() && !name.starts_with('.') && name.chars().all(is_allowed)
    }
}

impl From<CatalogEntry> for Template {
    fn from(CatalogEntry { id, version, description, links }: CatalogEntry) -> Self {
        let website = links.website.unwrap_or_default();
        Self { name: id, version, description, website, ..Self::default() }
    }
}
