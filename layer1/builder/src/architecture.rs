//! Explains builds that assume amd64 on a cluster of another architecture, as many Dockerfiles and most buildpacks
//! written for Heroku do.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use kit_artifact::Architecture;

/// What buildah prints if a multi-platform image lacks this architecture.
const NO_IMAGE: [&str; 2] = ["no image found in manifest list", "no image found in image index"];
/// Packages that ship executables for several architectures have one of these in the path of the amd64 one.
const AMD64_NAMES: [&str; 3] = ["amd64", "x64", "x86"];
/// The maximum number of files to scan.
const MAX_FILES: usize = 500_000;

pub(crate) fn is_missing_image(line: &str) -> bool {
    NO_IMAGE.iter().any(|phrase| line.contains(phrase))
}

/// The next step, if the last lines of a failed build show that it needs amd64 and the cluster has another architecture.
pub(crate) fn hint<'a>(
    cluster: Architecture,
    lines: impl IntoIterator<Item = &'a String>,
) -> Option<String> {
    if cluster == Architecture::Amd64 {
        return None;
    }
    let advice = lines.into_iter().find_map(|line| {
        if is_missing_image(line) {
            Some("use a base image that is published for it")
        } else if line.to_lowercase().contains("exec format error") {
            Some("use base images, buildpacks and downloads for it, and remove any FROM --platform=linux/amd64")
        } else {
            None
        }
    })?;
    Some(format!("this cluster is {cluster}: {advice}"))
}

/// Finds an amd64 executable in `directory` that is not one of several variants.
pub(crate) fn find_amd64_executable(directory: &Path) -> Option<PathBuf> {
    let (mut pending, mut count) = (vec![directory.to_owned()], 0);
    while let Some(at) = pending.pop() {
        for entry in fs::read_dir(&at).into_iter().flatten().flatten() {
            count += 1;
            if count > MAX_FILES {
                return None;
            }
            let name = entry.file_name().to_string_lossy().to_lowercase();
            if AMD64_NAMES.iter().any(|variant| name.contains(variant)) {
                continue;
            }
            let Ok(found) = entry.metadata() else { continue };
            let is_executable = found.is_file() && found.permissions().mode() & 0o111 != 0;
            if found.is_dir() {
                pending.push(entry.path());
            } else if is_executable && is_amd64_elf(&entry.path()) {
                return Some(entry.path());
            }
        }
    }
    None
}

fn is_amd64_elf(path: &Path) -> bool {
    // The header's `e_machine` is at offset 18, and `EM_X86_64` is 62.
    let mut header = [0_u8; 20];
    File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok()
        && matches!(header, [0x7f, b'E', b'L', b'F', .., 62, 0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_amd64_programs_get_a_hint() {
        for (line, advice) in [
            ("no image found in image index for architecture \"arm64\"", "a base image"),
            (
                "bin/compile: line 9: node: cannot execute binary file: Exec format error",
                "buildpacks",
            ),
        ] {
            let lines = [line.to_owned(), "exit status 1".to_owned()];
            let text = hint(Architecture::Arm64, &lines).unwrap();
            assert!(text.starts_with("this cluster is arm64: ") && text.contains(advice), "{text}");
            assert_eq!(hint(Architecture::Amd64, &lines), None);
            assert_eq!(hint(Architecture::Arm64, &lines[1..]), None);
        }
    }

    #[test]
    fn only_an_amd64_executable_without_variants_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, machine: u8, mode: u32| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let mut header = b"\x7fELF".to_vec();
            header.resize(18, 0);
            header.extend([machine, 0]);
            fs::write(&path, header).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        write("bin/native", 183, 0o755);
        write("prebuilds/linux-x64/tool", 62, 0o755);
        write("fixtures/sample", 62, 0o644);
        assert_eq!(find_amd64_executable(dir.path()), None);
        let foreign = write("vendor/bin/ffmpeg", 62, 0o755);
        assert_eq!(find_amd64_executable(dir.path()), Some(foreign));
    }
}
