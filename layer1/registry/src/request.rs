//! Parses requests of the distribution API. Repository names contain slashes, so paths are parsed from the end.

use http::{HeaderMap, Uri};
use kit_oci::{Digest, Repository, Tag};
use serde::Deserialize;
use uuid::Uuid;

use crate::error::{Code, Error};

/// A request below `/v2/`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// The version check, which also verifies credentials.
    Check,
    Tags(Repository),
    Manifest(Repository, Reference),
    Blob(Repository, Digest),
    BeginUpload(Repository),
    Upload(Repository, Uuid),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reference {
    Tag(Tag),
    Digest(Digest),
}

impl Operation {
    /// Parses the path after `/v2/`.
    pub(crate) fn parse(path: &str) -> Result<Self, Error> {
        let unknown = || Error::new(Code::Unsupported, "unknown endpoint");
        if path.is_empty() {
            return Ok(Self::Check);
        }
        if let Some(name) = path.strip_suffix("/tags/list") {
            return Ok(Self::Tags(repository(name)?));
        }
        let path = path.strip_suffix('/').unwrap_or(path);
        if let Some(name) = path.strip_suffix("/blobs/uploads") {
            return Ok(Self::BeginUpload(repository(name)?));
        }
        let (rest, last) = path.rsplit_once('/').ok_or_else(unknown)?;
        if let Some(name) = rest.strip_suffix("/blobs/uploads") {
            let upload = last.parse().map_err(|_| {
                Error::new(Code::BlobUploadUnknown, "upload not found: start a new one")
            })?;
            return Ok(Self::Upload(repository(name)?, upload));
        }
        if let Some(name) = rest.strip_suffix("/blobs") {
            return Ok(Self::Blob(repository(name)?, digest(last)?));
        }
        let name = rest.strip_suffix("/manifests").ok_or_else(unknown)?;
        let reference = if last.contains(':') {
            Reference::Digest(digest(last)?)
        } else {
            let tag = last.parse::<Tag>();
            let tag = tag.map_err(|error| Error::new(Code::ManifestInvalid, error.to_string()))?;
            Reference::Tag(tag)
        };
        Ok(Self::Manifest(repository(name)?, reference))
    }
}

fn repository(name: &str) -> Result<Repository, Error> {
    name.parse()
        .map_err(|error: kit_oci::ReferenceError| Error::new(Code::NameInvalid, error.to_string()))
}

pub(crate) fn digest(text: &str) -> Result<Digest, Error> {
    text.parse()
        .map_err(|error: kit_oci::DigestError| Error::new(Code::DigestInvalid, error.to_string()))
}

/// The query parameters of all endpoints.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Parameters {
    /// The digest of the blob that this request completes.
    pub(crate) digest: Option<String>,
    /// A blob to mount from another repository.
    pub(crate) mount: Option<String>,
    /// The page size of a tag list.
    pub(crate) n: Option<usize>,
    /// The last tag of the previous page.
    pub(crate) last: Option<String>,
}

impl Parameters {
    pub(crate) fn from_uri(uri: &Uri) -> Result<Self, Error> {
        let read = axum::extract::Query::try_from_uri(uri);
        let wrong = |_| Error::new(Code::Unsupported, "invalid query string");
        read.map(|axum::extract::Query(parameters)| parameters).map_err(wrong)
    }

    pub(crate) fn digest(&self) -> Result<Option<Digest>, Error> {
        self.digest.as_deref().map(digest).transpose()
    }
}

/// The offset of a chunk, from `Content-Range: 10-19`.
pub(crate) fn offset(headers: &HeaderMap) -> Result<Option<u64>, Error> {
    let Some(range) = headers.get(http::header::CONTENT_RANGE) else { return Ok(None) };
    let text = range.to_str().unwrap_or_default();
    let text = text.strip_prefix("bytes ").unwrap_or(text);
    let first = text.split('-').next().and_then(|first| first.trim().parse().ok());
    let wrong = || Error::new(Code::BlobUploadInvalid, "Content-Range must be FIRST-LAST");
    first.map(Some).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_parse_with_any_repository_name() {
        let name = |name: &str| name.parse::<Repository>().unwrap();
        let digest = Digest::sha256(b"x");
        let upload = Uuid::from_u128(7);
        let tag = Reference::Tag("v1".parse().unwrap());
        for (path, want) in [
            (String::new(), Operation::Check),
            ("a/tags/list".into(), Operation::Tags(name("a"))),
            ("a/b/tags/list".into(), Operation::Tags(name("a/b"))),
            ("a/manifests/v1".into(), Operation::Manifest(name("a"), tag.clone())),
            (
                "manifests/blobs/manifests/v1".into(),
                Operation::Manifest(name("manifests/blobs"), tag),
            ),
            (
                format!("a/manifests/{digest}"),
                Operation::Manifest(name("a"), Reference::Digest(digest.clone())),
            ),
            (format!("a/blobs/{digest}"), Operation::Blob(name("a"), digest)),
            ("a/blobs/uploads/".into(), Operation::BeginUpload(name("a"))),
            ("a/blobs/uploads".into(), Operation::BeginUpload(name("a"))),
            (format!("a/blobs/uploads/{upload}"), Operation::Upload(name("a"), upload)),
        ] {
            assert_eq!(Operation::parse(&path), Ok(want), "{path}");
        }
        for (path, code) in [
            ("_catalog", Code::Unsupported),
            ("a/b", Code::Unsupported),
            ("A/tags/list", Code::NameInvalid),
            ("../x/tags/list", Code::NameInvalid),
            ("a/blobs/sha256:0", Code::DigestInvalid),
            ("a/blobs/uploads/x", Code::BlobUploadUnknown),
            ("a/manifests/-", Code::ManifestInvalid),
        ] {
            assert_eq!(Operation::parse(path).unwrap_err().code, code, "{path}");
        }
    }

    #[test]
    fn queries_are_decoded() {
        let digest = Digest::sha256(b"x");
        let escaped = digest.to_string().replace(':', "%3A");
        let uri = format!("/v2/a/blobs/uploads/?digest={escaped}&n=2&other=1").parse().unwrap();
        let parameters = Parameters::from_uri(&uri).unwrap();
        assert_eq!((parameters.digest().unwrap(), parameters.n), (Some(digest), Some(2)));
        assert!(Parameters::from_uri(&"/?n=x".parse().unwrap()).is_err());
        assert_eq!(Parameters::from_uri(&"/".parse().unwrap()).unwrap().mount, None);
    }
}
