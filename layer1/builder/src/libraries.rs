//! Finds shared libraries that a slug needs but the run image lacks. The build image has more libraries, so an
//! executable can work during the build and fail to start in a job.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use object::read::elf::{Dyn as _, FileHeader as _, ProgramHeader as _};
use object::{LittleEndian, ReadCache, ReadRef as _, elf};

/// The maximum number of files to scan.
const MAX_FILES: usize = 500_000;
/// The maximum size of a dynamic segment: 4096 entries.
const MAX_DYNAMIC: u64 = 64 << 10;
/// The loader itself, and libraries for hardware that some packages ship binaries for.
const IGNORED: [&str; 2] = ["ld-linux", "libcuda"];

/// Maps each missing library to a file that needs it.
pub(crate) type Missing = BTreeMap<String, PathBuf>;

/// Extracts the library names from an `ld.so.cache`, which stores their paths as strings.
pub(crate) fn from_ld_cache(file: &Path) -> io::Result<BTreeSet<String>> {
    let bytes = fs::read(file)?;
    let texts = bytes.split(|byte| *byte == 0).filter_map(|text| std::str::from_utf8(text).ok());
    let names = texts.filter_map(|text| text.rsplit('/').next());
    Ok(names.filter(|name| name.contains(".so")).map(str::to_owned).collect())
}

/// The names of all libraries in a directory.
fn in_directory(directory: &Path) -> BTreeSet<String> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![directory.to_owned()]);
    while let Some(at) = pending.pop() {
        for entry in fs::read_dir(&at).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(entry.path());
            } else if name.contains(".so") {
                found.insert(name);
            }
        }
    }
    found
}

/// Returns the libraries that files in `directory` need and that are neither in `known` nor in the directory itself.
/// The `skipped` files and directories are not checked.
pub(crate) fn missing(
    directory: &Path,
    skipped: &HashSet<PathBuf>,
    known: &BTreeSet<String>,
) -> Missing {
    let mut needed = Missing::new();
    let mut pending = vec![directory.to_owned()];
    let mut count = 0;
    while let Some(at) = pending.pop() {
        for entry in fs::read_dir(&at).into_iter().flatten().flatten() {
            count += 1;
            let Ok(kind) = entry.file_type() else { continue };
            if count > MAX_FILES {
                return Missing::new();
            }
            if skipped.contains(&entry.path()) {
                continue;
            }
            if kind.is_dir() {
                pending.push(entry.path());
            } else if kind.is_file() {
                let libraries = needed_by(&entry.path()).filter(|names| !is_for_other_libc(names));
                for library in libraries.unwrap_or_default() {
                    needed.entry(library).or_insert_with(|| entry.path());
                }
            }
        }
    }
    let is_ignored = |name: &str| IGNORED.iter().any(|ignored| name.starts_with(ignored));
    needed.retain(|name, _| !known.contains(name) && !is_ignored(name));
    remove_provided(&mut needed, directory);
    needed
}

/// Removes the libraries that a directory contains.
pub(crate) fn remove_provided(missing: &mut Missing, directory: &Path) {
    if !missing.is_empty() {
        let provided = in_directory(directory);
        missing.retain(|name, _| !provided.contains(name));
    }
}

/// Whether a file that needs these libraries is a variant for musl or Android, which packages ship beside the one for
/// glibc.
fn is_for_other_libc(libraries: &[String]) -> bool {
    libraries.iter().any(|name| name == "libc.so" || name.starts_with("libc.musl"))
}

/// The `DT_NEEDED` entries of a dynamically linked ELF file for this architecture; `None` for any other file.
fn needed_by(path: &Path) -> Option<Vec<String>> {
    let (data, endian) = (&ReadCache::new(File::open(path).ok()?), LittleEndian);
    let header = elf::FileHeader64::<LittleEndian>::parse(data).ok()?;
    let machine = if cfg!(target_arch = "aarch64") { elf::EM_AARCH64 } else { elf::EM_X86_64 };
    // `object` bounds tables only by the file's size.
    if header.e_machine(endian) != machine || header.e_phnum(endian) == elf::PN_XNUM {
        return None;
    }
    let segments = header.program_headers(endian, data).ok()?;
    let dynamic = segments.iter().find(|segment| segment.p_type(endian) == elf::PT_DYNAMIC);
    let dynamic = dynamic.filter(|segment| segment.p_filesz(endian) <= MAX_DYNAMIC)?;
    let entries = dynamic.dynamic(endian, data).ok()??;
    let tagged = |tag| entries.iter().filter(move |entry| entry.d_tag(endian) == tag);
    // The entry has the string table's address in memory, not its offset in the file.
    let address = tagged(elf::DT_STRTAB).next()?.d_val(endian);
    let mut loaded = segments.iter().filter(|segment| segment.p_type(endian) == elf::PT_LOAD);
    let start = loaded.find_map(|segment| {
        let offset = address.checked_sub(segment.p_vaddr(endian))?;
        offset.checked_add(segment.p_offset(endian)).filter(|_| offset < segment.p_filesz(endian))
    })?;
    let end = start.checked_add(tagged(elf::DT_STRSZ).next()?.d_val(endian))?;
    let name_at = |offset| data.read_bytes_at_until(start.checked_add(offset)?..end, 0).ok();
    let names = tagged(elf::DT_NEEDED).filter_map(|entry| name_at(entry.d_val(endian)));
    let names = names.filter_map(|name| String::from_utf8(name.to_owned()).ok());
    Some(names.filter(|name| !name.is_empty()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_libraries_map_to_their_users() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        fs::copy("/bin/bash", dir.path().join("bin/shell")).unwrap();
        fs::write(dir.path().join("text"), "not ELF").unwrap();
        fs::write(dir.path().join("damaged"), &fs::read("/bin/bash").unwrap()[..200]).unwrap();
        let known = from_ld_cache(Path::new("/etc/ld.so.cache")).unwrap();
        assert!(known.contains("libc.so.6"), "{known:?}");
        assert_eq!(missing(dir.path(), &HashSet::new(), &known), Missing::new());
        let without: BTreeSet<_> = known.into_iter().filter(|name| name != "libc.so.6").collect();
        let want = Missing::from([("libc.so.6".to_owned(), dir.path().join("bin/shell"))]);
        assert_eq!(missing(dir.path(), &HashSet::new(), &without), want);
        // Nothing is missing for a variant that needs musl's `libc.so`.
        let mut musl = fs::read("/bin/bash").unwrap();
        let at = musl.windows(10).position(|name| name == b"libc.so.6\0").unwrap();
        musl[at + 7] = 0;
        fs::write(dir.path().join("addon.musl.node"), musl).unwrap();
        assert_eq!(missing(dir.path(), &HashSet::new(), &without), want);
        // A library that the app ships is not missing.
        fs::write(dir.path().join("libc.so.6"), "").unwrap();
        assert_eq!(missing(dir.path(), &HashSet::new(), &without), Missing::new());
    }
}
