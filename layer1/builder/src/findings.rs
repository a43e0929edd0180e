//! Collects the risks that a build has found, which are published with the slug. Buildpacks append them to
//! `$TMPDIR/findings`, one JSON object per line.

use std::fs;
use std::io::{self, Read as _};
use std::path::PathBuf;

use controller_api::{BuildFinding, Risk};
use rustix::fs::{Mode, OFlags};
use slug::SlugInfo;

use crate::access_settings;
use crate::error::BuildError;
use crate::layout::Layout;

const FILE: &str = "findings";
/// In bytes. A longer file is cut off, and is therefore invalid.
const MAX_LENGTH: u64 = 32 << 10;

pub(crate) fn collect(
    layout: &Layout,
    info: &SlugInfo,
    static_roots: &[PathBuf],
) -> Result<Vec<BuildFinding>, BuildError> {
    let mut findings = read(layout).map_err(BuildError::io("cannot read the build's findings"))?;
    // A static site has used its database only during the build.
    if info.static_types() == info.process_types() {
        findings.retain(|finding| finding.risk != Risk::TemporarySqlite);
    }
    let setting = access_settings::find(layout, info, static_roots);
    findings.extend(setting.map(|setting| BuildFinding::new(Risk::PublicSite, setting)));
    Ok(findings)
}

fn read(layout: &Layout) -> io::Result<Vec<BuildFinding>> {
    // Build code could link to a file that only the builder may read.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match rustix::fs::open(layout.tmp.join(FILE), flags, Mode::empty()) {
        Err(rustix::io::Errno::NOENT) => return Ok(Vec::new()),
        opened => fs::File::from(opened?),
    };
    let text = io::read_to_string(file.take(MAX_LENGTH))?;
    text.lines().map(|line| serde_json::from_str(line).map_err(io::Error::other)).collect()
}
