//! Reads text files as editors save them.

use kit_text::DecodeError;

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
    match kit_text::decode(bytes) {
        Ok(text) => Some(normalize(&text)),
        Err(DecodeError { line, problem }) => {
            report.error(&Location::new(path.as_str(), line), format!("the line {problem}"));
            None
        }
    }
}

/// With only CR as its line ending, a file would be read as a single line, so that is replaced. Every byte keeps its
/// offset.
pub(crate) fn normalize(text: &str) -> String {
    if text.contains('\n') { text.into() } else { text.replace('\r', "\n") }
}
