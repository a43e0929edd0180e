//! Reads text files as editors save them.

use crate::report::Report;
use crate::{Entry, Location, MAX_FILE_SIZE, ProjectPath, Source};

/// Reads a file without its byte order mark. A missing file is reported only if it is required.
/// `name` is what messages call it, and `origin` is the place that refers to it.
pub(crate) fn read(
    source: &dyn Source,
    path: &ProjectPath,
    (name, origin): (&str, &Location),
    is_required: bool,
    report: &mut Report,
) -> Option<String> {
    // The fixed cost bounds the number of reads, also of files that are empty or missing.
    report.charge(origin, 100, 0)?;
    let entry = match path.as_str() {
        "/dev/null" => return Some(String::new()),
        _ if path.is_host_path() => Err("the path must be relative to the project".into()),
        _ => source.read(path),
    };
    let cause = match entry {
        Ok(Entry::File(file)) if file.bytes.len() <= MAX_FILE_SIZE => {
            report.charge(origin, 0, file.bytes.len())?;
            return decode(&file.bytes, path, report);
        }
        Ok(Entry::Missing | Entry::Directory(_)) if !is_required => return None,
        Ok(Entry::Missing) => "the file does not exist".into(),
        Ok(Entry::Directory(_)) => "it is a directory".into(),
        Ok(Entry::File(_) | Entry::TooLarge) => {
            format!("the file is larger than the limit of {} MiB", MAX_FILE_SIZE >> 20)
        }
        Err(error) => error,
    };
    report.error(origin, format!("cannot read {name}: {cause}"));
    None
}

fn decode(bytes: &[u8], path: &ProjectPath, report: &mut Report) -> Option<String> {
    let line = |offset| 1 + bytes.iter().take(offset).filter(|byte| **byte == b'\n').count();
    let (line, problem) = match (bytes, std::str::from_utf8(bytes)) {
        ([0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..], _) => (0, "is encoded as UTF-32"),
        ([0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, 1..=255, ..] | [1..=255, 0, ..], _) => {
            (0, "is encoded as UTF-16")
        }
        (_, Err(error)) => (line(error.valid_up_to()), "is not UTF-8 (it may be Windows-1252)"),
        (_, Ok(text)) => match text.find('\0') {
            Some(offset) => (line(offset), "contains a NUL byte"),
            None => return Some(normalize(text)),
        },
    };
    let location = Location::new(path.as_str(), line);
    report.error(&location, format!("the file {problem}: save it as UTF-8 text"));
    None
}

/// Removes the byte order mark. With only CR as its line ending, a file would be read as a single line, so that is
/// replaced. Every byte keeps its distance from the end.
pub(crate) fn normalize(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}');
    if text.contains('\n') { text.into() } else { text.replace('\r', "\n") }
}
