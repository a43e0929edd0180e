//! The format of the stream between two providers.
//!
//! It begins with a plain-text dump that lacks the rows of the large tables, and a zero byte. Batches of those rows
//! follow. A batch is a `COPY` statement and whole rows, so any session can load it, and one table can keep all of them
//! busy. The statement and each piece of the rows have their length in four bytes before them. The first piece that is
//! shorter than [`MAX_PIECE`] ends its batch, and an empty statement ends the stream.

use appliance_provider::{ApiError, Input, Output, Result};
use bytes::Bytes;

pub(crate) const VERSION: u32 = 1;
/// No text of PostgreSQL has this byte.
const END_OF_SCRIPT: u8 = 0;
pub(super) const MAX_PIECE: usize = 8 << 20;

pub(super) async fn end_script(output: &mut Output) -> Result<()> {
    output.write(Bytes::from_static(&[END_OF_SCRIPT])).await
}

pub(super) async fn write_batch(
    output: &mut Output,
    statement: &str,
    mut rows: Bytes,
) -> Result<()> {
    write_piece(output, Bytes::copy_from_slice(statement.as_bytes())).await?;
    while rows.len() >= MAX_PIECE {
        write_piece(output, rows.split_to(MAX_PIECE)).await?;
    }
    write_piece(output, rows).await
}

pub(super) async fn end(output: &mut Output) -> Result<()> {
    write_piece(output, Bytes::new()).await
}

async fn write_piece(output: &mut Output, piece: Bytes) -> Result<()> {
    let length = u32::try_from(piece.len()).unwrap_or(u32::MAX);
    output.write(Bytes::copy_from_slice(&length.to_be_bytes())).await?;
    output.write(piece).await
}

pub(super) struct Reader<'a> {
    input: &'a mut Input,
    is_in_script: bool,
    has_ended: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a mut Input) -> Self {
        Self { input, is_in_script: true, has_ended: false }
    }

    /// The next part of the dump.
    pub(super) async fn script(&mut self) -> Result<Option<Bytes>> {
        if !self.is_in_script {
            return Ok(None);
        }
        let mut chunk = self.input.next_chunk().await?.ok_or_else(invalid)?;
        // Unlike `position`, `contains` is fast in a build without optimization.
        if chunk.contains(&END_OF_SCRIPT) {
            let end = chunk.iter().position(|byte| *byte == END_OF_SCRIPT).unwrap_or_default();
            self.input.put_back(chunk.split_off(end + 1));
            chunk.truncate(end);
            self.is_in_script = false;
        }
        Ok(Some(chunk))
    }

    /// The statement of the next batch.
    pub(super) async fn statement(&mut self) -> Result<Option<String>> {
        if self.has_ended {
            return Ok(None);
        }
        let statement = String::from_utf8(self.piece().await?.into()).map_err(|_| invalid())?;
        self.has_ended = statement.is_empty();
        if self.has_ended {
            return self.input.next_chunk().await?.map_or(Ok(None), |_| Err(invalid()));
        }
        let is_copy = statement.starts_with("COPY ") && statement.ends_with(" FROM stdin");
        if is_copy { Ok(Some(statement)) } else { Err(invalid()) }
    }

    pub(super) async fn piece(&mut self) -> Result<Bytes> {
        let header = self.input.read_exact(4).await?;
        let length = u32::from_be_bytes(*header.first_chunk().ok_or_else(invalid)?) as usize;
        if length > MAX_PIECE {
            return Err(invalid());
        }
        self.input.read_exact(length).await
    }
}

fn invalid() -> ApiError {
    ApiError::validation_plain("the source server has sent an invalid stream")
}
