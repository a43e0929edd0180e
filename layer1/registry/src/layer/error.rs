//! Errors of layer conversion. Clients show the messages to the user.

use std::io;

use kit_units::Bytes;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LayerError {
    #[error("cannot read the layer: {0}")]
    Read(io::Error),
    #[error("invalid tar archive: {0}")]
    Archive(&'static str),
    #[error("invalid path {0:?}: it escapes the image root")]
    Outside(String),
    #[error("invalid link {name:?}: its target {target:?} escapes the image root")]
    LinkOutside { name: String, target: String },
    #[error(
        "invalid hard link {name:?}: its target {target:?} is not an earlier entry of the layer"
    )]
    LinkToNothing { name: String, target: String },
    #[error("entry {name:?} has the unsupported type {kind:?}")]
    Kind { name: String, kind: char },
    #[error("invalid path {0:?}: one of its parents is not a directory")]
    NotADirectory(String),
    #[error("the layer has more than {0} files")]
    Entries(usize),
    #[error("the total length of the layer's paths exceeds {0}")]
    Names(Bytes),
    #[error("the layer unpacks to more than {0}")]
    Size(Bytes),
    #[error("the layer took longer than {0} s to convert")]
    Time(u64),
    #[error("digest mismatch: the layer does not match its diff_id {want}")]
    Digest { want: String },
    /// sqfstar closed its input; its stderr has the cause.
    #[error("cannot write the layer")]
    Write(#[source] io::Error),
    #[error("cannot {doing}")]
    Local { doing: &'static str, source: io::Error },
    #[error(transparent)]
    Squashfs(#[from] kit_squashfs::Error),
}

impl LayerError {
    /// Whether the archive is at fault, not the registry.
    pub(crate) fn is_client_error(&self) -> bool {
        !matches!(self, Self::Local { .. } | Self::Write(_) | Self::Squashfs(_))
    }

    pub(crate) fn local(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Local { doing, source }
    }
}

/// Formats a path for messages.
pub(crate) fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}
