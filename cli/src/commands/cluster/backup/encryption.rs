//! Encrypts a backup by piping it through `age`, so that the plaintext is never written to disk.

use std::io::{self, PipeWriter, Write};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use crate::error::Error;

/// A running `age`, whose output goes to a `W`.
pub(super) struct Encryption<W> {
    /// Receives the plaintext. Declared first: dropping it makes age exit, which `writer` waits for.
    pub(super) input: PipeWriter,
    age: Child,
    writer: Writer<W>,
}

/// The thread that copies age's output. It is joined on drop, so that a cancelled backup has deleted its partial file
/// before a retry creates one with the same name.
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
    pub(super) fn start(public_keys: &[String], mut output: W) -> Result<Self, Error> {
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
    pub(super) fn finish(mut self) -> Result<W, Error> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_key_decrypts_the_output() {
        let directory = tempfile::tempdir().unwrap();
        let run = |program, args: &[&str]| {
            let done = Command::new(program).args(args).current_dir(&directory).output().unwrap();
            assert!(done.status.success(), "{done:?}");
            String::from_utf8(done.stdout).unwrap()
        };
        run("age-keygen", &["-o", "key"]);
        let keys = [run("age-keygen", &["-y", "key"]).trim().to_owned()];
        let text = "more than a pipe holds ".repeat(50_000);
        let mut encryption = Encryption::start(&keys, Vec::new()).unwrap();
        encryption.input.write_all(text.as_bytes()).unwrap();
        std::fs::write(directory.path().join("backup"), encryption.finish().unwrap()).unwrap();
        assert!(run("age", &["-d", "-i", "key", "backup"]) == text, "the decrypted text differs");

        let output = crate::attached::Output::begin(&directory.path().join("cancelled")).unwrap();
        drop(Encryption::start(&keys, output).unwrap());
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2, "a partial file is left");
    }

    #[test]
    fn an_invalid_key_is_reported() {
        let encryption = Encryption::start(&["age1wrong".to_owned()], Vec::new()).unwrap();
        let error = encryption.finish().unwrap_err().to_string();
        assert!(
            error.starts_with("no backup was made: ") && error.contains("age1wrong"),
            "{error}"
        );
    }
}
