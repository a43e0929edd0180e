//! Repairs an append-only file after a partial write to a full disk.
//!
//! Valkey undoes such a write by truncating the file, but keeps its offset in a file that a rewrite has opened. The
//! repeated write then leaves a gap of zeros before itself, and Valkey refuses to load the file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read as _, Write};
use std::path::Path;

/// More than the line of any number.
const MAX_LINE: u64 = 32;

/// Whether the file has gaps between its commands, and no other damage than a truncated last command.
pub(super) fn is_repairable(path: &Path) -> io::Result<bool> {
    match copy_commands(BufReader::new(File::open(path)?), io::sink()) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
        has_gaps => has_gaps,
    }
}

pub(super) fn copy_without_gaps(path: &Path, to: &mut File) -> io::Result<()> {
    copy_commands(BufReader::new(File::open(path)?), BufWriter::new(to)).map(drop)
}

/// Returns whether it has left out a gap.
fn copy_commands(mut from: impl BufRead, mut to: impl Write) -> io::Result<bool> {
    let mut has_gaps = false;
    loop {
        let zeros = from.fill_buf()?.iter().take_while(|byte| **byte == 0).count();
        if zeros > 0 {
            from.consume(zeros);
            has_gaps = true;
            continue;
        }
        match copy_command(&mut from, &mut to) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return to.flush().map(|()| has_gaps);
            }
            other => other?,
        }
    }
}

fn copy_command(from: &mut impl BufRead, to: &mut impl Write) -> io::Result<()> {
    for _ in 0..number(&copy_line(from, to)?, '*')? {
        let length = number(&copy_line(from, to)?, '$')?;
        io::copy(&mut from.by_ref().take(length), to)?;
        if !copy_line(from, to)?.is_empty() {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(())
}

/// Returns the line without its end.
fn copy_line(from: &mut impl BufRead, to: &mut impl Write) -> io::Result<String> {
    let mut line = String::new();
    from.by_ref().take(MAX_LINE).read_line(&mut line)?;
    to.write_all(line.as_bytes())?;
    match line.strip_suffix("\r\n") {
        Some(text) => Ok(text.to_owned()),
        None if from.fill_buf()?.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn number(line: &str, prefix: char) -> io::Result<u64> {
    let number = line.strip_prefix(prefix).and_then(|digits| digits.parse().ok());
    Ok(number.ok_or(io::ErrorKind::InvalidData)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zeros_between_commands_are_removed() {
        let command = "*2\r\n$3\r\nDEL\r\n$5\r\n\r\n\0\0*\r\n";
        let copy = |parts: &[&str]| {
            let (text, mut copied) = (parts.concat(), Vec::new());
            let has_gaps = copy_commands(BufReader::with_capacity(3, text.as_bytes()), &mut copied);
            has_gaps.ok().map(|has_gaps| (has_gaps, String::from_utf8(copied).unwrap()))
        };
        for cut in 1..command.len() {
            let (part, gap) = (&command[..cut], &"\0".repeat(command.len() - cut));
            let whole = [command, part].concat();
            assert_eq!(copy(&[command, part]), Some((false, whole.clone())));
            assert_eq!(copy(&[gap, command, gap, part]), Some((true, whole)));
            assert_eq!(copy(&[gap, part, gap, "\0", command]), None, "{cut}");
        }
    }
}
