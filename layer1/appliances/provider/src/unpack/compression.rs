//! Decompresses gzip, bzip2, xz and zstd. A file may have several streams, as parallel compressors write it.

use std::fs::File;
use std::io::{self, BufReader, Write};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge;

use super::{copy, damaged, unsupported};
use crate::{ApiError, Result};

/// The memory for a decoder's window. It is enough for `xz -9` and `zstd --long`.
const MAX_WINDOW_KIB: u32 = 128 << 10;

#[derive(Clone, Copy, Debug)]
pub(super) enum Compression {
    Gzip,
    Bzip2,
    Xz,
    Zstd,
}

impl Compression {
    pub(super) fn detect(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Some(Self::Bzip2),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => Some(Self::Xz),
            // pzstd begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            _ => None,
        }
    }

    pub(super) fn decompress(self, file: File, output: &mut impl Write) -> Result<()> {
        let (input, failed) = (BufReader::new(file), |error: io::Error| self.failed(&error));
        match self {
            Self::Gzip => copy(MultiGzDecoder::new(input), output, failed).map(drop),
            Self::Bzip2 => copy(MultiBzDecoder::new(input), output, failed).map(drop),
            Self::Xz => {
                copy(XzReader::new_mem_limit(input, true, MAX_WINDOW_KIB), output, failed).map(drop)
            }
            Self::Zstd => {
                let mut decoder = zstd::Decoder::with_buffer(input).map_err(failed)?;
                decoder.window_log_max((MAX_WINDOW_KIB << 10).ilog2()).map_err(failed)?;
                copy(decoder, output, failed).map(drop)
            }
        }
    }

    fn failed(self, error: &io::Error) -> ApiError {
        let name = match self {
            Self::Gzip => "gzip",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
            Self::Zstd => "zstd",
        };
        if !is_window_too_large(error) {
            return damaged(name, error);
        }
        let what = format!("compressed with a window of more than {} MiB", MAX_WINDOW_KIB >> 10);
        let options = if matches!(self, Self::Zstd) { "-d --long=31" } else { "-d" };
        unsupported(&what, &format!("{name} {options} FILE"))
    }
}

fn is_window_too_large(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<zstd::Error>());
    error.kind() == io::ErrorKind::OutOfMemory
        || cause.is_some_and(|cause| cause.is(ZSTD_error_frameParameter_windowTooLarge))
}
