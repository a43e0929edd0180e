//! What the person who pushes sees. On a terminal, standard output of the hook is printed line by line behind
//! an escape that overwrites git's `remote: `; standard error stands behind it. Where git's output goes to
//! a file, everything is plain text. Colours are always removed: git does not tell the server whether the user has
//! set NO_COLOR.

use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use crate::builds::push::BuildLog;

/// Back to the first column, and the line erased.
const OVERWRITE: &[u8] = b"\x1b[1G\x1b[K";
/// A longer line is printed in pieces.
const MAX_LINE: usize = 64 << 10;

type Sink = Box<dyn AsyncWrite + Send + Unpin>;

/// What is made of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    /// Passed on as it comes.
    Raw,
    /// Like `Text`, but each line overwrites what git puts before it.
    Overwriting,
    /// Colours and whatever else is for terminals is removed.
    Text,
}

/// The two outputs of this process. That nobody reads them any more is not an error here: whoever went
/// away is noticed elsewhere.
pub(crate) struct Terminal {
    out: Sink,
    err: Sink,
    style: Style,
    line: Vec<u8>,
    error_line: Vec<u8>,
    log: Option<Log>,
}

/// The copy of both outputs for the build of a push, and the lines that each has begun.
struct Log {
    build: BuildLog,
    begun: [Vec<u8>; 2],
}

impl Terminal {
    pub(crate) fn of_hook() -> Self {
        Self::standard(Style::Overwriting)
    }

    /// Of the hook, when git's output goes to a file.
    pub(crate) fn of_hook_without_terminal() -> Self {
        Self::standard(Style::Text)
    }

    /// Of a receiver run by hand.
    pub(crate) fn plain() -> Self {
        Self::standard(Style::Raw)
    }

    /// Of an unattended build, whose output is one stream.
    pub(crate) fn of_build() -> Self {
        Self::new(Box::new(tokio::io::stdout()), Box::new(tokio::io::stdout()), Style::Text)
    }

    /// For a job of an unattended build whose standard output is data.
    pub(crate) fn with_data_to(out: impl AsyncWrite + Send + Unpin + 'static) -> Self {
        Self::new(Box::new(out), Box::new(tokio::io::stdout()), Style::Raw)
    }

    fn standard(style: Style) -> Self {
        Self::new(Box::new(tokio::io::stdout()), Box::new(tokio::io::stderr()), style)
    }

    fn new(out: Sink, err: Sink, style: Style) -> Self {
        Self { out, err, style, line: Vec::new(), error_line: Vec::new(), log: None }
    }

    /// Copies all output from now on to the build's log.
    pub(crate) fn start_log(&mut self, build: BuildLog) {
        self.log = Some(Log { build, begun: Default::default() });
    }

    pub(crate) async fn take_log(&mut self) -> Option<BuildLog> {
        self.end_line().await;
        self.log.take().map(|log| log.build)
    }

    async fn copy_to_log(&mut self, stream: usize, bytes: &[u8]) {
        let Some(log) = &mut self.log else { return };
        for line in lines(&mut log.begun[stream], bytes) {
            log.build.append(&String::from_utf8_lossy(&text(&line))).await;
        }
    }

    /// Whether git writes to a terminal.
    pub(crate) fn is_interactive(&self) -> bool {
        self.style == Style::Overwriting
    }

    /// A line of our own.
    pub(crate) async fn print_line(&mut self, text: &str) {
        self.output(format!("{text}\n").as_bytes()).await;
    }

    /// A line that stands behind git's `remote: `.
    pub(crate) async fn print_line_bare(&mut self, text: &str) {
        self.end_line().await;
        drop(self.out.write_all(format!("{text}\n").as_bytes()).await);
        drop(self.out.flush().await);
    }

    pub(crate) async fn print_error(&mut self, text: &str) {
        self.end_line().await;
        self.error_output(format!("ERROR: {text}\n").as_bytes()).await;
    }

    /// Output of a build, in pieces of any size.
    pub(crate) async fn output(&mut self, bytes: &[u8]) {
        match self.style {
            Style::Raw => drop(self.out.write_all(bytes).await),
            Style::Overwriting | Style::Text => {
                for line in lines(&mut self.line, bytes) {
                    drop(self.out.write_all(&self.style.dress(line)).await);
                }
            }
        }
        drop(self.out.flush().await);
        self.copy_to_log(0, bytes).await;
    }

    /// Errors of a build, in pieces of any size.
    pub(crate) async fn error_output(&mut self, bytes: &[u8]) {
        match self.style {
            Style::Raw => drop(self.err.write_all(bytes).await),
            Style::Overwriting | Style::Text => {
                for line in lines(&mut self.error_line, bytes) {
                    drop(self.err.write_all(&text(&line)).await);
                }
            }
        }
        drop(self.err.flush().await);
        self.copy_to_log(1, bytes).await;
    }

    /// Tells what is left of lines without an end.
    pub(crate) async fn end_line(&mut self) {
        if !self.line.is_empty() {
            self.output(b"\n").await;
        }
        if !self.error_line.is_empty() {
            self.error_output(b"\n").await;
        }
        // Raw output is passed on as it is, so only its copy is left.
        for stream in [0, 1] {
            if self.log.as_ref().is_some_and(|log| !log.begun[stream].is_empty()) {
                self.copy_to_log(stream, b"\n").await;
            }
        }
    }
}

impl Style {
    fn dress(self, line: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Raw => line,
            Self::Overwriting => [OVERWRITE, &text(&line)].concat(),
            Self::Text => text(&line),
        }
    }
}

/// The lines that these bytes complete; what is left waits in `begun`.
fn lines(begun: &mut Vec<u8>, bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut whole = Vec::new();
    for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
        begun.extend_from_slice(piece);
        if piece.ends_with(b"\n") || begun.len() > MAX_LINE {
            whole.push(std::mem::take(begun));
        }
    }
    whole
}

const ESCAPE: u8 = 0x1b;

/// A line without escape sequences and without what a terminal would have overwritten.
pub(crate) fn text(line: &[u8]) -> Vec<u8> {
    let (line, end) = match line.strip_suffix(b"\n") {
        Some(line) => (line.strip_suffix(b"\r").unwrap_or(line), &b"\n"[..]),
        None => (line, &b""[..]),
    };
    let shown = line.rsplit(|byte| *byte == b'\r').next().unwrap_or(line);
    let mut plain = Vec::with_capacity(line.len());
    let mut rest = shown.iter().copied();
    while let Some(byte) = rest.next() {
        if byte != ESCAPE {
            plain.push(byte);
            continue;
        }
        match rest.next() {
            // Parameters, then one letter or sign.
            Some(b'[') => drop(rest.find(|byte| (0x40..=0x7e).contains(byte))),
            // A text for the terminal itself, such as its title: up to a bell or another escape.
            Some(b']') => {
                if rest.find(|byte| matches!(*byte, 0x07 | ESCAPE)) == Some(ESCAPE) {
                    rest.next();
                }
            }
            Some(_) | None => {}
        }
    }
    plain.extend_from_slice(end);
    plain
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt as _;

    async fn printed(style: Style) -> String {
        let (out, mut seen) = tokio::io::duplex(4096);
        let mut terminal = Terminal::new(Box::new(out), Box::new(tokio::io::sink()), style);
        terminal.print_line("-----> Building a...").await;
        terminal.output(b"one\ntw").await;
        terminal.output(b"o\nrest").await;
        terminal.print_error("no").await;
        drop(terminal);
        let mut text = String::new();
        seen.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn every_line_of_the_hook_overwrites_what_git_puts_before_it() {
        let want = "\x1b[1G\x1b[K-----> Building a...\n\x1b[1G\x1b[Kone\n\x1b[1G\x1b[Ktwo\n\x1b[1G\x1b[Krest\n";
        assert_eq!(printed(Style::Overwriting).await, want);
        assert_eq!(printed(Style::Text).await, "-----> Building a...\none\ntwo\nrest\n");
        assert_eq!(printed(Style::Raw).await, "-----> Building a...\none\ntwo\nrest");
    }

    #[test]
    fn a_file_holds_text_only() {
        for (line, want) in [
            ("\x1b[1G-----> Node.js\n", "-----> Node.js\n"),
            ("\x1b[1;31mred\x1b[0m and \x1b]0;title\x07more\r\n", "red and more\n"),
            ("10%\r50%\r100%\n", "100%\n"),
            ("\x1b]8;;http://x\x1b\\link\x1b]8;;\x1b\\", "link"),
            ("gr\u{fc}n\n", "gr\u{fc}n\n"),
            ("cut \x1b[", "cut "),
        ] {
            assert_eq!(String::from_utf8(text(line.as_bytes())).unwrap(), want, "{line:?}");
        }
    }
}
