//! The three encoders behind one interface, with fast levels and small windows, so that each needs about 2 MiB at most.

use std::io::{self, Write};

use flate2::write::GzEncoder;
use routes::Coding;

use crate::admission::Permit;
use crate::service::Service;
use crate::worker::Worker;

/// A window of 128 KiB. It also bounds the blocks that an encoder compresses in one call.
const WINDOW_LOG: u32 = 17;
const ZSTD_LEVEL: i32 = 3;
const BROTLI_QUALITY: u32 = 4;
const BROTLI_BUFFER: usize = 4096;
const GZIP_LEVEL: u32 = 4;

/// An encoder that writes to memory. It counts towards the limits of its service and of the router.
pub(super) struct Encoder {
    codec: Codec,
    _permits: [Permit; 2],
}

enum Codec {
    Zstd(Box<zstd::stream::write::Encoder<'static, Vec<u8>>>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Gzip(Box<GzEncoder<Vec<u8>>>),
}

impl Encoder {
    /// `None` if a limit is reached: the response is then sent as it is. `length` must be exact.
    pub(super) fn acquire(
        worker: &Worker,
        service: &Service,
        coding: Coding,
        length: Option<u64>,
    ) -> Option<Self> {
        if worker.is_memory_scarce() {
            return None;
        }
        let permits = [service.encoders.acquire()?, worker.shared.encoders.acquire()?];
        let codec = Codec::new(coding, length)
            .inspect_err(|error| tracing::warn!(%error, "cannot create an encoder"));
        Some(Self { codec: codec.ok()?, _permits: permits })
    }

    pub(super) fn input(&mut self) -> &mut dyn Write {
        match &mut self.codec {
            Codec::Zstd(encoder) => encoder,
            Codec::Brotli(encoder) => encoder,
            Codec::Gzip(encoder) => encoder,
        }
    }

    /// The compressed bytes that the caller has not yet removed.
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        match &mut self.codec {
            Codec::Zstd(encoder) => encoder.get_mut(),
            Codec::Brotli(encoder) => encoder.get_mut(),
            Codec::Gzip(encoder) => encoder.get_mut(),
        }
    }

    /// Ends the stream and returns the remaining output.
    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        match self.codec {
            Codec::Zstd(encoder) => encoder.finish(),
            Codec::Brotli(encoder) => encoder.finish(),
            Codec::Gzip(encoder) => encoder.finish(),
        }
    }
}

impl Codec {
    fn new(coding: Coding, length: Option<u64>) -> io::Result<Self> {
        let output = Vec::new();
        Ok(match coding {
            Coding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(output, ZSTD_LEVEL)?;
                encoder.window_log(WINDOW_LOG)?;
                // With the length, zstd allocates less for a small body.
                encoder.set_pledged_src_size(length)?;
                Self::Zstd(Box::new(encoder))
            }
            Coding::Brotli => {
                let encoder = brotli::CompressorWriter::new(
                    output,
                    BROTLI_BUFFER,
                    BROTLI_QUALITY,
                    WINDOW_LOG,
                );
                Self::Brotli(Box::new(encoder))
            }
            Coding::Gzip => {
                Self::Gzip(Box::new(GzEncoder::new(output, flate2::Compression::new(GZIP_LEVEL))))
            }
        })
    }
}
