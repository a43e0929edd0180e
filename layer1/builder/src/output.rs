//! The build output that the user sees. Titles and indented lines go to stdout, each after an escape sequence that
//! overwrites git's `remote:` prefix. Warnings and errors go to stderr.

use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};

use controller_api::Failure;
use kit_artifact::Architecture;

use crate::error::BuildError;
use crate::transcript::Transcript;

/// Moves to the first column.
const COLUMN: &str = "\u{1b}[1G";
const INDENT: &str = "       ";

type Sink = Arc<Mutex<Box<dyn Write + Send>>>;

/// The output streams of a build. Clones share the streams.
#[derive(Clone)]
pub struct Output {
    out: Sink,
    err: Sink,
    transcript: Arc<Mutex<Transcript>>,
}

impl Output {
    pub fn new(out: impl Write + Send + 'static, err: impl Write + Send + 'static) -> Self {
        let transcript = Arc::default();
        Self {
            out: Recorder::sink(out, &transcript),
            err: Recorder::sink(err, &transcript),
            transcript,
        }
    }

    /// Writes to the process's own standard output and error.
    pub fn standard() -> Self {
        Self::new(io::stdout(), io::stderr())
    }

    /// Returns stdout and stderr, for wrapping in a filter.
    pub(crate) fn writers(&self) -> (SharedWriter, SharedWriter) {
        (SharedWriter(self.out.clone()), SharedWriter(self.err.clone()))
    }

    /// `-----> TEXT`
    pub(crate) fn title(&self, text: &str) {
        write(&self.out, format!("{COLUMN}-----> {text}\n").as_bytes());
    }

    /// Prints an indented line below a title.
    pub(crate) fn note(&self, text: &str) {
        write(&self.out, format!("{COLUMN}{INDENT}{text}\n").as_bytes());
    }

    /// Prints a line of a tool's output, indented unless it is a title.
    pub(crate) fn tool_line(&self, line: &[u8]) {
        let line = line.trim_ascii();
        // buildah prints each step's layer ID after this arrow.
        let is_title = line.starts_with(b"--") && !line.starts_with(b"--> ");
        let indent = if is_title { "" } else { INDENT };
        let mut whole = format!("{COLUMN}{indent}").into_bytes();
        whole.extend_from_slice(line);
        whole.push(b'\n');
        write(&self.out, &whole);
    }

    /// Prints a warning or error in the format that buildpacks use.
    pub fn warning(&self, text: &str) {
        let lines: String = text.lines().map(|line| format!(" !     {line}\n")).collect();
        write(&self.err, lines.as_bytes());
    }

    /// The cause of a failed build.
    pub fn failure(&self, error: &BuildError) -> Failure {
        let transcript = self.transcript.lock().unwrap_or_else(PoisonError::into_inner);
        crate::failure::from_error(error, &transcript)
    }

    /// Prints a build's error, after its cause as data for gitreceive.
    pub fn error(&self, error: &BuildError) {
        let failure = self.failure(error);
        let hint = crate::architecture::hint(Architecture::NATIVE, &failure.lines);
        write(&self.err, failure.to_report().as_bytes());
        self.warning(&error.report());
        if let Some(hint) = hint {
            self.warning(&format!("hint: {hint}"));
        }
    }

    /// Tells gitreceive that the artifact exists, and that both streams have no more output for the user.
    pub(crate) fn published(&self) {
        write(&self.out, slug::PUBLISHED);
        write(&self.err, slug::PUBLISHED);
    }

    /// Gives gitreceive the findings of an image, whose artifact the registry creates.
    pub(crate) fn findings(&self, findings: &[controller_api::BuildFinding]) {
        if !findings.is_empty() {
            write(&self.err, controller_api::BuildFinding::to_report(findings).as_bytes());
        }
    }

    /// Forwards a tool's stderr unchanged.
    pub(crate) fn error_bytes(&self, bytes: &[u8]) {
        write(&self.err, bytes);
    }
}

/// Copies a stream to the transcript. It comes after every filter, so redacted secrets stay out of that.
struct Recorder<W> {
    to: W,
    pending: Vec<u8>,
    transcript: Arc<Mutex<Transcript>>,
}

impl<W: Write + Send + 'static> Recorder<W> {
    fn sink(to: W, transcript: &Arc<Mutex<Transcript>>) -> Sink {
        let recorder = Self { to, pending: Vec::new(), transcript: transcript.clone() };
        Arc::new(Mutex::new(Box::new(recorder)))
    }
}

impl<W: Write> Write for Recorder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write_all(bytes)?;
        let mut transcript = self.transcript.lock().unwrap_or_else(PoisonError::into_inner);
        transcript.record(&mut self.pending, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

pub(crate) struct SharedWriter(Sink);

impl Write for SharedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).flush()
    }
}

/// Ignores write errors: a build is cancelled by a signal, not by a closed pipe.
fn write(sink: &Sink, bytes: &[u8]) {
    let mut sink = sink.lock().unwrap_or_else(PoisonError::into_inner);
    drop(sink.write_all(bytes).and_then(|()| sink.flush()));
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Output").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn output_uses_the_heroku_format() {
        let (out, err) = (Shared::default(), Shared::default());
        let output = Output::new(out.clone(), err.clone());
        output.title("Node.js app detected");
        output.note("Procfile declares types -> web");
        output.tool_line(b"   installing  ");
        output.tool_line(b"-----> Building");
        output.tool_line(b"");
        output.warning("it failed\nfor a reason");
        output.error_bytes(b"raw");
        let text = |shared: &Shared| String::from_utf8(shared.0.lock().unwrap().clone()).unwrap();
        assert_eq!(
            text(&out),
            "\u{1b}[1G-----> Node.js app detected\n\u{1b}[1G       Procfile declares types -> web\n\
             \u{1b}[1G       installing\n\u{1b}[1G-----> Building\n\u{1b}[1G       \n"
        );
        assert_eq!(text(&err), " !     it failed\n !     for a reason\nraw");
    }
}
