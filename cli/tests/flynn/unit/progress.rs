//! Tests of `progress`.

use std::io::Write as _;
use std::sync::{Arc, Mutex};

use cli::internals::progress::{Line, Progress};

#[test]
fn the_line_has_bytes_total_and_phase() {
    let progress = Progress(Some(Arc::new(Mutex::new(Line::default()))));
    progress.set_total(4096);
    progress.counting(&mut Vec::new()).write_all(&[0; 1024]).unwrap();
    progress.set_phase("loading\ntables");
    let text = progress.line().unwrap().text();
    assert!(text.starts_with("1kB of 4kB in ") && text.ends_with(" s: loading tables"), "{text}");
}
