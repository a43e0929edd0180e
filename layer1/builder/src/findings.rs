//! Collects the risks that a build has found, which are published with a slug, or reported to gitreceive for an image.
//! Buildpacks append them to `$TMPDIR/findings`, one JSON object per line.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use controller_api::{BuildFinding, Risk};
use rustix::fs::{Mode, OFlags};
use slug::SlugInfo;

use crate::buildpack::check_status;
use crate::context::Build;
use crate::environment::Variables;
use crate::error::BuildError;
use crate::layout::Layout;
use crate::process::Program;
use crate::{access_settings, memory};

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

/// Does for an app with a custom buildpack what the built-in ones do themselves.
pub(crate) async fn check_custom_build(build: &Build<'_>) -> Result<(), BuildError> {
    let layout = build.layout;
    let script = build.config.directories.buildpacks.join("lib/check-custom-build");
    let argv: [&Path; 3] = [&script, &layout.app, &layout.env];
    let program = Program::new(argv, &layout.home, build.env.clone()).user(layout.user);
    run_check(build, &program).await
}

/// The SQLite databases of the sources in `context`, from which a Dockerfile builds an image.
pub(crate) async fn for_image(
    build: &Build<'_>,
    dockerfile: &Path,
    context: &Path,
) -> Result<Vec<BuildFinding>, BuildError> {
    let layout = build.layout;
    let script = build.config.directories.buildpacks.join("lib/find_sqlite.py");
    let [python, isolated, image] = ["/usr/bin/python3", "-I", "--image"].map(Path::new);
    let argv: [&Path; 6] = [python, isolated, &script, image, dockerfile, &layout.env];
    // This runs as root, so the app's variables stay out of its environment.
    let env = Variables::from([("TMPDIR".to_owned(), layout.tmp.clone().into())]);
    run_check(build, &Program::new(argv, context, env)).await?;
    read(layout).map_err(BuildError::io("cannot read the build's findings"))
}

async fn run_check(build: &Build<'_>, program: &Program) -> Result<(), BuildError> {
    let step = "the check for SQLite databases";
    build.stage.set(step);
    let kills = memory::kills();
    let status = program.run(&build.output).await.map_err(BuildError::io(step))?;
    check_status(step.to_owned(), status, kills)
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
