//! Encryption in the age format (<https://c2sp.org/age>), for jobs whose images lack the `age` program.
//!
//! Only X25519 keys are supported: `age1…` and `AGE-SECRET-KEY-1…`.

mod keys;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};

use ::age::secrecy::ExposeSecret as _;
use ::age::stream::{StreamReader, StreamWriter};
use ::age::{DecryptError, Decryptor};
use age_core::format::{self, Stanza};
use serde::{Deserialize, Serialize};

pub use self::keys::{Identity, KeyError, Recipient};

/// What an encrypted file begins with.
pub const MAGIC: &[u8] = b"age-encryption.org/v1\n";
/// Enough for 600 recipients. The time to parse a header grows with the square of its size.
pub(crate) const MAX_HEADER: u64 = 64 << 10;

/// Encrypts what is written to it. The output cannot be decrypted without a call of [`finish`](Self::finish).
pub struct Encryptor<W>(StreamWriter<W>);

impl<W> std::fmt::Debug for Encryptor<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encryptor").finish_non_exhaustive()
    }
}

impl<W: Write> Encryptor<W> {
    /// Writes the header. The identity of any of the recipients can decrypt the output.
    pub fn new(recipients: &[Recipient], output: W) -> io::Result<Self> {
        let encryptor = ::age::Encryptor::with_recipients(recipients.iter().map(Recipient::as_age))
            .map_err(|_| io::Error::new(ErrorKind::InvalidInput, "no key to encrypt to"))?;
        encryptor.wrap_output(output).map(Self)
    }

    /// Writes the last chunk, and returns the output.
    pub fn finish(self) -> io::Result<W> {
        let mut output = self.0.finish()?;
        output.flush().map(|()| output)
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Decrypts all of `input`. After an error, `output` may have the beginning of the plaintext.
pub fn decrypt(
    identities: &[Identity],
    mut input: impl Read,
    mut output: impl Write,
) -> io::Result<()> {
    let mut head = Vec::new();
    input.by_ref().take(MAX_HEADER).read_to_end(&mut head)?;
    let (key, _) = FileKey::read(identities, &head)?;
    let mut plain = key.open(BufReader::new(head.as_slice().chain(input)))?;
    io::copy(&mut plain, &mut output).map_err(read_error)?;
    output.flush()
}

/// The key of one encrypted file. Unlike an identity, it opens no other file. Its JSON is stored in a restore's progress.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FileKey {
    secret: [u8; 16],
    salt: [u8; 16],
}

impl std::fmt::Debug for FileKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileKey").finish_non_exhaustive()
    }
}

impl FileKey {
    /// Verifies the header at the start of a file. Returns the file's key, and the offset of its first chunk.
    pub(crate) fn read(identities: &[Identity], head: &[u8]) -> io::Result<(Self, u64)> {
        if !head.starts_with(MAGIC) {
            return Err(invalid("the file is not encrypted with age"));
        }
        let recorder = Recorder { identities, secret: Cell::default() };
        let mut rest = head;
        open(&recorder, &mut rest)?;

        let header = &head[..head.len() - rest.len()];
        let secret = recorder.secret.get().ok_or_else(damaged)?;
        let salt = *header.last_chunk().ok_or_else(damaged)?;
        Ok((Self { secret, salt }, header.len() as u64))
    }

    /// The plaintext of the file, which `input` reads from its start.
    pub(crate) fn open<R: BufRead>(&self, input: R) -> io::Result<StreamReader<R>> {
        open(self, input)
    }
}

impl ::age::Identity for FileKey {
    fn unwrap_stanza(&self, _: &Stanza) -> Option<Result<format::FileKey, DecryptError>> {
        Some(Ok(format::FileKey::new(Box::new(self.secret))))
    }
}

/// Keeps the file key that one of the identities unwraps, which the library does not return.
struct Recorder<'a> {
    identities: &'a [Identity],
    secret: Cell<Option<[u8; 16]>>,
}

impl ::age::Identity for Recorder<'_> {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<format::FileKey, DecryptError>> {
        let found = self.identities.iter().find_map(|key| key.as_age().unwrap_stanza(stanza))?;
        Some(found.inspect(|key| self.secret.set(Some(*key.expose_secret()))))
    }
}

fn open<R: BufRead>(identity: &dyn ::age::Identity, input: R) -> io::Result<StreamReader<R>> {
    let opened =
        Decryptor::new_buffered(input).and_then(|file| file.decrypt(std::iter::once(identity)));
    match opened {
        Ok(plain) => Ok(plain),
        Err(DecryptError::NoMatchingKeys) => Err(invalid("the file is not encrypted to this key")),
        Err(DecryptError::Io(error)) => Err(read_error(error)),
        Err(_) => Err(damaged()),
    }
}

/// Gives all damage one message and the kind `InvalidData`. Failures of a disk or a bucket are unchanged.
pub(crate) fn read_error(error: io::Error) -> io::Error {
    let is_damage = matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
    if is_damage { damaged() } else { error }
}

fn damaged() -> io::Error {
    invalid("the encrypted file is damaged or truncated")
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message)
}
