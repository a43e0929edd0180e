//! What every command is handed: the surroundings, the streams, and the controller's client, made when
//! it is first needed because several commands need none.

use std::fmt::Display;
use std::io::{BufRead, Write};

use crate::connection::Controller;
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::rc::Rc;
use crate::target::{Target, TargetArgs};
use crate::text;

/// Where a command reads and writes.
pub struct Streams<'a> {
    /// Values, tables and questions.
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    pub input: &'a mut dyn BufRead,
}

impl std::fmt::Debug for Streams<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Streams").finish_non_exhaustive()
    }
}

pub(crate) struct Context<'a> {
    /// What the process was started with.
    pub(crate) environment: &'a Environment,
    /// `-a` and `-c`, or their variables.
    pub(crate) args: TargetArgs,
    /// The words after the command's name, as typed.
    pub(crate) words: Vec<String>,
    pub(crate) streams: Streams<'a>,
}

impl Context<'_> {
    /// A line on stdout.
    pub(crate) fn stdout(&mut self, line: impl Display) -> Result<()> {
        write_all(self.streams.out, &format!("{line}\n"))
    }

    /// Text on stdout that brings its own line ends.
    pub(crate) fn print(&mut self, text: &str) -> Result<()> {
        write_all(self.streams.out, text)
    }

    /// A line on stderr, where confirmations go.
    pub(crate) fn stderr(&mut self, line: impl Display) -> Result<()> {
        write_all(self.streams.err, &format!("{line}\n"))
    }

    /// A file's text, or that of standard input for `-`, whatever encoding it was saved in.
    pub(crate) fn read_text(&mut self, file: &str) -> Result<String> {
        let mut bytes = Vec::new();
        let read = if file == "-" {
            self.streams.input.read_to_end(&mut bytes).map(|_| bytes)
        } else {
            std::fs::read(self.environment.directory.join(file))
        };
        let bytes = read.map_err(Error::io(format!("could not read {file}")))?;
        text::decode(&bytes).map_err(|error| Error::msg(format!("{file}: {error}")))
    }

    /// The config file's content.
    pub(crate) fn rc(&self) -> Result<Rc> {
        Ok(Rc::load(&self.environment.rc_path()?)?)
    }

    /// Replaces the config file.
    pub(crate) fn save(&self, rc: &Rc) -> Result<()> {
        Ok(rc.save(&self.environment.rc_path()?)?)
    }

    /// The cluster, and the app if one can be named.
    pub(crate) fn target(&self) -> Result<Target> {
        Ok(Target::find(&self.args, &self.rc()?, self.environment)?)
    }

    pub(crate) fn controller(&self) -> Result<Controller> {
        Controller::of(&self.target()?.cluster)
    }

    /// The controller, and the app's name or id.
    pub(crate) fn controller_and_app(&self) -> Result<(Controller, String)> {
        let Target { cluster, app } = self.target()?;
        Ok((Controller::of(&cluster)?, app?))
    }
}

/// Writes at once: what a person waits for must not sit in a buffer. A reader that went away ends the
/// command without a word, as `flynn ps | head -1` should.
fn write_all(stream: &mut dyn Write, text: &str) -> Result<()> {
    let written = stream.write_all(text.as_bytes()).and_then(|()| stream.flush());
    written.map_err(|source| {
        if source.kind() == std::io::ErrorKind::BrokenPipe {
            return Error::Status(1);
        }
        Error::Io { what: "could not write the output".to_owned(), source }
    })
}
