//! Encrypts a backup by piping it through `age`, so that the plaintext is never written to disk.

use std::io::{self, PipeWriter, Write};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use crate::error::Error;

/// A running `age`, whose output goes to a `W`.
#[derive(Debug)]
pub struct Encryption<W> {
    /// Receives the plaintext. Declared first: dropping it makes age exit, which `writer` waits for.
    pub input: PipeWriter,
    age: Child,
    writer: Writer<W>,
}

/// The thread that copies age's output. It is joined on drop, so that a cancelled backup has deleted its partial file
/// before a retry creates one with the same name.
#[derive(Debug)]
struct Writer<W>(Option<JoinHandle<io::Result<W>>>);

impl<W> Writer<W> {
    fn join(&mut self) -> io::Result<W> {
        let joined = self.0.take().and_then(|thread| thread.join().ok());
        joined.unwrap_or_else(|| Err(io::Error::other("the writer thread panicked")))
    }
}

impl<W> Drop for Writer<W> {
    fn drop(&mut self) {
        drop(self.join());
    }
}

impl<W: Write + Send + 'static> Encryption<W> {
    pub fn start(public_keys: &[String], mut output: W) -> Result<Self, Error> {
        let pipe = || io::pipe().map_err(Error::io("cannot start age"));
        let ((plain, input), (mut encrypted, age_output)) = (pipe()?, pipe()?);
        let recipients = public_keys.iter().map(|key| format!("--recipient={key}"));
        let mut age = Command::new("age");
        let age =
            age.args(recipients).stdin(plain).stdout(age_output).stderr(Stdio::piped()).spawn();
        let age = age.map_err(Error::io("--encrypt-to requires age (apt install age)"))?;
        let thread =
            std::thread::spawn(move || io::copy(&mut encrypted, &mut output).map(|_| output));
        Ok(Self { input, age, writer: Writer(Some(thread)) })
    }

    /// Closes the input and returns the output once it is complete.
    pub fn finish(mut self) -> Result<W, Error> {
        drop(self.input);
        let exited = self.age.wait_with_output().map_err(Error::io("cannot wait for age"))?;
        let output = self.writer.join().map_err(Error::io("cannot write the backup"))?;
        if exited.status.success() {
            return Ok(output);
        }
        let stderr = String::from_utf8_lossy(&exited.stderr);
        let reason = stderr.lines().next().map_or(exited.status.to_string(), str::to_owned);
        Err(Error::msg(format!("no backup was made: {reason}")))
    }
}
