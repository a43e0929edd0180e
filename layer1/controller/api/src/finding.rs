//! What a build has found in an app that could expose or lose something. The build only reports it. The controller
//! decides whenever an app gets that build, because it knows the app's volumes, routes and consents.

use serde::{Deserialize, Serialize};

use crate::{Artifact, Release, Risk};

/// Metadata of slugs: their findings, as a JSON list.
pub const META_FINDINGS: &str = "slugbuilder.findings";
/// Metadata of releases: the same for an image that was built from a repository.
pub const META_SOURCE_FINDINGS: &str = "git.findings";
/// An escape sequence that terminals ignore encloses a report.
const REPORT_START: &str = "\x1b]flynn-findings;";
const REPORT_END: char = '\x07';

/// One risk that a build has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildFinding {
    pub risk: Risk,
    /// Where it was found, such as `better-sqlite3 in package.json`.
    pub evidence: String,
    /// The absolute paths at which a job may open the database. Empty if they are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The path of a volume that would keep the database without hiding any file of the build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
}

impl BuildFinding {
    pub fn new(risk: Risk, evidence: String) -> Self {
        Self { risk, evidence, paths: Vec::new(), volume: None }
    }

    /// The findings of a release and its top artifact. Risks that only a later version knows are left out.
    pub fn from_build(release: &Release, artifact: &Artifact) -> Vec<Self> {
        let text = match release.is_slug() {
            true => artifact.meta.get(META_FINDINGS),
            false => release.meta.get(META_SOURCE_FINDINGS),
        };
        text.map(|text| Self::parse_list(text)).unwrap_or_default()
    }

    /// The form in which the build job of an image writes them to standard error.
    pub fn to_report(findings: &[Self]) -> String {
        format!("{REPORT_START}{}{REPORT_END}", serde_json::json!(findings))
    }

    /// The last report in a build job's standard error.
    pub fn from_report(stderr: &str) -> Vec<Self> {
        let report =
            stderr.rsplit_once(REPORT_START).and_then(|(_, rest)| rest.split_once(REPORT_END));
        report.map(|(json, _)| Self::parse_list(json)).unwrap_or_default()
    }

    /// Parses the value of [`META_FINDINGS`].
    pub fn parse_list(text: &str) -> Vec<Self> {
        let values: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
        values.iter().filter_map(|value| Self::deserialize(value).ok()).collect()
    }
}
