//! Verifies and parses the webhooks of GitHub, GitLab and Gitea. Pure.
//!
//! The kind of forge is never taken from a request: Gitea sends GitHub's headers too.

use aws_lc_rs::{constant_time, hmac};
use chrono::{DateTime, Utc};
use controller_api::ForgeType;
use data_encoding::BASE64;
use http::HeaderMap;
use serde_json::Value;

/// The start of a GitLab signing token. Any other secret is sent by GitLab as it is.
pub(super) const SIGNING_PREFIX: &str = "whsec_";
/// Characters that are kept of a title or a name.
const MAX_TEXT: usize = 200;
/// The smallest limit that GitHub has documented for the commits of a push event.
pub const MAX_COMMITS: usize = 20;

/// Why a request is not accepted as a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the header {0} is missing: enter the secret in the webhook's settings")]
    Unsigned(&'static str),
    #[error("the header {0} does not match the webhook's secret")]
    Forged(&'static str),
    #[error("the body is not JSON: set the webhook's content type to application/json")]
    NotJson,
    #[error("the body has no valid {0}")]
    Field(&'static str),
    #[error(
        "the body is larger than 5 MiB or has too many values: deploy with `flynn forge deploy`"
    )]
    TooLarge,
    #[error("the body did not arrive completely")]
    Incomplete,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// The forge's name of the event.
    pub(super) name: String,
    /// The repository's ID and path, unless the event is about something else.
    pub(super) repository: Option<(u64, String)>,
    pub event: Event,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Push(Push),
    PullRequest(PullRequest),
    Ping,
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push {
    pub reference: String,
    pub before: String,
    /// `None` if the ref was deleted.
    pub after: Option<String>,
    /// The files in which `after` differs from `before`, if the webhook lists them all.
    pub files: Option<Vec<String>>,
}

/// A pull request's state at the time of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    pub number: u32,
    pub title: String,
    pub author: String,
    /// Empty if the forge sent none: GitLab does so when the request has no commits, or its source is gone.
    pub commit: String,
    /// The head branch, if it is in the repository itself. Its commits are then from people with write access.
    pub own_branch: Option<String>,
    pub base_branch: String,
    pub is_open: bool,
    pub is_reopening: bool,
    pub updated_at: DateTime<Utc>,
}

/// Verifies a request's raw body, and only then reads it.
pub fn read(
    kind: ForgeType,
    secret: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Webhook, Rejection> {
    // Gitea signs a form's payload, not its body.
    if kind == ForgeType::Gitea && body.starts_with(b"payload=") {
        return Err(Rejection::NotJson);
    }
    verify(kind, secret, headers, body)?;
    let body: Value = serde_json::from_slice(body).map_err(|_| Rejection::NotJson)?;
    let (header_name, id, path) = match kind {
        ForgeType::GitHub => ("x-github-event", "repository.id", "repository.full_name"),
        ForgeType::Gitea => ("x-gitea-event", "repository.id", "repository.full_name"),
        ForgeType::GitLab => ("x-gitlab-event", "project.id", "project.path_with_namespace"),
    };
    let name = printable(header(headers, header_name).unwrap_or_default());
    let event = match (kind, name.as_str()) {
        (ForgeType::GitHub | ForgeType::Gitea, "push") | (ForgeType::GitLab, "Push Hook") => {
            push(kind, &body)?
        }
        (ForgeType::GitHub | ForgeType::Gitea, "pull_request") => pull_request(&body)?,
        (ForgeType::GitLab, "Merge Request Hook") => merge_request(&body)?,
        (ForgeType::GitHub, "ping") => Event::Ping,
        (_, _) => Event::Other,
    };
    let repository = number(&body, id).and_then(|id| Ok((id, text(&body, path)?.to_owned())));
    let is_required = matches!(event, Event::Push(_) | Event::PullRequest(_));
    let repository = if is_required { Some(repository?) } else { repository.ok() };
    Ok(Webhook { name, repository, event })
}

pub fn verify(
    kind: ForgeType,
    secret: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(), Rejection> {
    let signing_key = secret.strip_prefix(SIGNING_PREFIX);
    let name = match kind {
        ForgeType::GitHub => "X-Hub-Signature-256",
        ForgeType::Gitea => "X-Gitea-Signature",
        ForgeType::GitLab if signing_key.is_some() => "webhook-signature",
        ForgeType::GitLab => "X-Gitlab-Token",
    };
    let given = header(headers, name).filter(|given| !given.is_empty());
    let given = given.ok_or(Rejection::Unsigned(name))?;
    let expected = match (kind, signing_key) {
        (ForgeType::GitHub, _) => {
            format!("sha256={}", hex::encode(sign(secret.as_bytes(), &[body])))
        }
        (ForgeType::Gitea, _) => hex::encode(sign(secret.as_bytes(), &[body])),
        (ForgeType::GitLab, None) => secret.to_owned(),
        (ForgeType::GitLab, Some(key)) => {
            let key = BASE64.decode(key.as_bytes()).map_err(|_| Rejection::Forged(name))?;
            let [id, time] = ["webhook-id", "webhook-timestamp"]
                .map(|name| header(headers, name).unwrap_or_default());
            let signature = sign(&key, &[format!("{id}.{time}.").as_bytes(), body]);
            format!("v1,{}", BASE64.encode(signature.as_ref()))
        }
    };
    // `webhook-signature` is a list.
    let matches = given.split(' ').any(|given| {
        constant_time::verify_slices_are_equal(given.as_bytes(), expected.as_bytes()).is_ok()
    });
    if matches && !secret.is_empty() { Ok(()) } else { Err(Rejection::Forged(name)) }
}

pub fn sign(key: &[u8], parts: &[&[u8]]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(part);
    }
    context.sign()
}

pub fn push(kind: ForgeType, body: &Value) -> Result<Event, Rejection> {
    let after = Some(commit(body, "after")?).filter(|id| id.bytes().any(|digit| digit != b'0'));
    let (reference, before) = (text(body, "ref")?.to_owned(), commit(body, "before")?);
    // Gitea's test event is a push from no commit to no commit.
    if after.is_none() && before.bytes().all(|digit| digit == b'0') {
        return Ok(Event::Ping);
    }
    // Only GitHub marks a forced push, whose list lacks the files of the commits that it has dropped.
    let files =
        (kind == ForgeType::GitHub && body["forced"] == false).then(|| files(body)).flatten();
    Ok(Event::Push(Push { reference, before, after, files }))
}

fn files(push: &Value) -> Option<Vec<String>> {
    let commits = push["commits"].as_array().filter(|commits| commits.len() < MAX_COMMITS)?;
    let mut files = Vec::new();
    for commit in commits {
        for list in ["added", "removed", "modified"] {
            for file in commit[list].as_array()? {
                files.push(file.as_str()?.to_owned());
            }
        }
    }
    Some(files)
}

/// The format of GitHub and Gitea.
fn pull_request(body: &Value) -> Result<Event, Rejection> {
    let action = text(body, "action")?;
    if !["opened", "reopened", "synchronize", "synchronized", "edited", "closed"].contains(&action)
    {
        return Ok(Event::Other);
    }
    // The head repository is null after a fork was deleted.
    let is_own = number(body, "pull_request.head.repo.id") == Ok(number(body, "repository.id")?);
    let branch = text(body, "pull_request.head.ref")?;
    Ok(Event::PullRequest(PullRequest {
        number: request_number(body, "pull_request.number")?,
        title: printable(text(body, "pull_request.title")?),
        author: printable(text(body, "pull_request.user.login").unwrap_or_default()),
        commit: commit(body, "pull_request.head.sha")?,
        // With Gitea's AGit flow, anybody who can read a repository opens a request in it, without a branch.
        own_branch: (is_own && !branch.starts_with("refs/")).then(|| without_nul(branch)),
        base_branch: text(body, "pull_request.base.ref")?.to_owned(),
        is_open: text(body, "pull_request.state")? == "open",
        is_reopening: action == "reopened",
        updated_at: time(body, "pull_request.updated_at")?,
    }))
}

fn merge_request(body: &Value) -> Result<Event, Rejection> {
    // The test event of GitLab's settings has no action.
    let action = text(body, "object_attributes.action").unwrap_or_default();
    if !["open", "reopen", "update", "close", "merge"].contains(&action) {
        return Ok(Event::Other);
    }
    let is_own =
        number(body, "object_attributes.source_project_id") == Ok(number(body, "project.id")?);
    let branch = text(body, "object_attributes.source_branch")?;
    // `user` caused the event, and may be a maintainer who edits a stranger's request.
    let author = match number(body, "object_attributes.author_id") {
        Ok(id) if number(body, "user.id") != Ok(id) => format!("user {id}"),
        Ok(_) | Err(_) => printable(text(body, "user.username").unwrap_or_default()),
    };
    Ok(Event::PullRequest(PullRequest {
        number: request_number(body, "object_attributes.iid")?,
        title: printable(text(body, "object_attributes.title")?),
        author,
        commit: match member(body, "object_attributes.last_commit").is_null() {
            true => String::new(),
            false => commit(body, "object_attributes.last_commit.id")?,
        },
        own_branch: is_own.then(|| without_nul(branch)),
        base_branch: text(body, "object_attributes.target_branch")?.to_owned(),
        is_open: text(body, "object_attributes.state")? == "opened",
        is_reopening: action == "reopen",
        updated_at: time(body, "object_attributes.updated_at")?,
    }))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn member<'a>(body: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(body, |value, key| &value[key])
}

fn text<'a>(body: &'a Value, path: &'static str) -> Result<&'a str, Rejection> {
    member(body, path).as_str().ok_or(Rejection::Field(path))
}

fn number(body: &Value, path: &'static str) -> Result<u64, Rejection> {
    member(body, path).as_u64().ok_or(Rejection::Field(path))
}

fn request_number(body: &Value, path: &'static str) -> Result<u32, Rejection> {
    u32::try_from(number(body, path)?).map_err(|_| Rejection::Field(path))
}

fn commit(body: &Value, path: &'static str) -> Result<String, Rejection> {
    let id = text(body, path)?;
    is_commit(id).then(|| id.to_owned()).ok_or(Rejection::Field(path))
}

/// RFC 3339, or the form `2017-09-20 08:31:45 UTC` of older versions of GitLab.
fn time(body: &Value, path: &'static str) -> Result<DateTime<Utc>, Rejection> {
    let given = text(body, path)?;
    let older = |_| DateTime::parse_from_str(&given.replace("UTC", "+0000"), "%F %T %z");
    let parsed = DateTime::parse_from_rfc3339(given).or_else(older);
    parsed.map(|time| time.to_utc()).map_err(|_| Rejection::Field(path))
}

/// Whether the text is a full SHA-1 or SHA-256 object ID.
pub(crate) fn is_commit(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// The start of a forge's text, without characters that a terminal would interpret.
pub(super) fn printable(text: &str) -> String {
    text.chars().take(MAX_TEXT).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// PostgreSQL cannot store NUL. The space that replaces it keeps the name invalid.
fn without_nul(branch: &str) -> String {
    branch.replace('\0', " ")
}
