//! Encrypts a backup on its way to a file with the program `age`, so that the plain text is on no disk.

use std::io::{self, PipeWriter, Write};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use crate::error::Error;

/// A running `age`, whose output goes to a `W`.
pub(super) struct Encryption<W> {
    /// Takes the plain text of the backup.
    pub(super) input: PipeWriter,
    age: Child,
    writing: JoinHandle<io::Result<W>>,
}

impl<W: Write + Send + 'static> Encryption<W> {
    pub(super) fn begin(public_keys: &[String], mut output: W) -> Result<Self, Error> {
        let pipe = || io::pipe().map_err(Error::io("cannot start age"));
        let ((plain, input), (mut encrypted, of_age)) = (pipe()?, pipe()?);
        let recipients = public_keys.iter().map(|key| format!("--recipient={key}"));
        let mut age = Command::new("age");
        let age = age.args(recipients).stdin(plain).stdout(of_age).stderr(Stdio::piped()).spawn();
        let age = age.map_err(Error::io("--encrypt-to needs the program age (apt install age)"))?;
        let writing =
            std::thread::spawn(move || io::copy(&mut encrypted, &mut output).map(|_| output));
        Ok(Self { input, age, writing })
    }

    /// Ends the input, and returns the output once it has everything.
    pub(super) fn finish(self) -> Result<W, Error> {
        drop(self.input);
        let ended = self.age.wait_with_output().map_err(Error::io("cannot wait for age"))?;
        let written = self.writing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let output = written.map_err(Error::io("could not write the backup"))?;
        if ended.status.success() {
            return Ok(output);
        }
        let said = String::from_utf8_lossy(&ended.stderr);
        let reason = said.lines().next().map_or(ended.status.to_string(), str::to_owned);
        Err(Error::msg(format!("no backup was made: {reason}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_key_opens_what_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let run = |program, args: &[&str]| {
            let done = Command::new(program).args(args).current_dir(&folder).output().unwrap();
            assert!(done.status.success(), "{done:?}");
            String::from_utf8(done.stdout).unwrap()
        };
        run("age-keygen", &["-o", "key"]);
        let public = run("age-keygen", &["-y", "key"]).trim().to_owned();
        let text = "more than a pipe holds ".repeat(50_000);
        let mut encryption = Encryption::begin(&[public], Vec::new()).unwrap();
        encryption.input.write_all(text.as_bytes()).unwrap();
        std::fs::write(folder.path().join("backup"), encryption.finish().unwrap()).unwrap();
        assert!(run("age", &["-d", "-i", "key", "backup"]) == text, "another text came back");
    }

    #[test]
    fn a_wrong_key_is_named() {
        let encryption = Encryption::begin(&["age1wrong".to_owned()], Vec::new()).unwrap();
        let said = encryption.finish().unwrap_err().to_string();
        assert!(said.starts_with("no backup was made: ") && said.contains("age1wrong"), "{said}");
    }
}
