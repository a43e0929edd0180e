//! An app that acknowledges writes once they are on its disk.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use crate::network::http;
use crate::process::{catch, was_told_to_end};

/// How long it keeps writing after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);
const MB: usize = 1 << 20;

/// `ledger DIR MB`: `/add/TEXT` appends a line, and `/` returns all lines. A second file of MB megabytes makes copies
/// take time.
pub(crate) fn run(args: &[String]) -> ExitCode {
    let [dir, size] = args else { return ExitCode::from(64) };
    let (dir, Ok(size)) = (PathBuf::from(dir), size.parse()) else { return ExitCode::from(64) };
    if let Err(error) = create(&dir, size) {
        println!("cannot create the files: {error}");
        return ExitCode::FAILURE;
    }
    catch(libc::SIGTERM);
    std::thread::spawn(|| {
        while !was_told_to_end() {
            std::thread::sleep(Duration::from_millis(20));
        }
        std::thread::sleep(GRACE);
        std::process::exit(0);
    });
    http(move |path| {
        let text = path.strip_prefix("/add/");
        let response = text.map_or_else(|| read(&dir, size), |text| append(&dir, text));
        response.unwrap_or_else(|error| format!("error: {error}"))
    })
}

fn create(dir: &Path, size: u8) -> io::Result<()> {
    if dir.join("ledger").exists() {
        return Ok(());
    }
    let mut ballast = File::create(dir.join("ballast"))?;
    (1..=size).try_for_each(|byte| ballast.write_all(&vec![byte; MB]))?;
    ballast.sync_all()?;
    File::create(dir.join("ledger"))?.sync_all()?;
    File::open(dir)?.sync_all()
}

fn append(dir: &Path, text: &str) -> io::Result<String> {
    let mut ledger = File::options().append(true).open(dir.join("ledger"))?;
    // A power cut may have left an incomplete line.
    ledger.write_all(format!("\n{text}\n").as_bytes())?;
    ledger.sync_data()?;
    Ok(format!("stored {text}."))
}

fn read(dir: &Path, size: u8) -> io::Result<String> {
    let (mut ballast, mut chunk) = (File::open(dir.join("ballast"))?, vec![0; MB]);
    for byte in 1..=size {
        ballast.read_exact(&mut chunk)?;
        if chunk != vec![byte; MB] {
            return Err(io::Error::other(format!("megabyte {byte} of the ballast is damaged")));
        }
    }
    Ok(String::from_utf8_lossy(&fs::read(dir.join("ledger"))?).into_owned())
}
