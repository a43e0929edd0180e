//! Recognizes files whose name has a hash of their content, so that browsers may cache them forever.
//!
//! A wrong match cannot be undone by a deployment, so doubtful files do not match. A short hash looks like the end of
//! `Inter-SemiBold.woff2`, and therefore counts only in a framework's own directory, or in a file that the build created
//! where bundlers put their output.

use std::path::Path;

/// The directories of Next.js and SvelteKit in which every file is hashed.
const IMMUTABLE_DIRECTORIES: [&str; 4] =
    ["/_next/static/chunks/", "/_next/static/css/", "/_next/static/media/", "/_app/immutable/"];
/// The directories of Astro and Nuxt, where a project can turn hashes off.
const FRAMEWORK_DIRECTORIES: [&str; 2] = ["/_astro", "/_nuxt"];
/// The output of Vite and VitePress, Docusaurus, Create React App and Angular.
const BUNDLER_DIRECTORIES: [&str; 12] = [
    "/assets",
    "/assets/chunks",
    "/assets/css",
    "/assets/files",
    "/assets/fonts",
    "/assets/images",
    "/assets/js",
    "/assets/medias",
    "/static/css",
    "/static/js",
    "/static/media",
    "/media",
];
/// Pages and data are named after routes or records. A source map can change while its script stays the same.
const MUTABLE_EXTENSIONS: [&str; 6] = ["htm", "html", "json", "map", "txt", "xml"];
/// The length of the hashes of Rollup, Rolldown and esbuild.
const SHORT: usize = 8;

/// `path` is relative to the site's root. `is_built` says whether the build created the file's name.
pub(crate) fn is_hashed(path: &Path, is_built: bool) -> bool {
    let path = format!("/{}", path.display());
    let Some((directory, name)) = path.rsplit_once('/') else { return false };
    let Some((stem, extension)) = name.rsplit_once('.') else { return false };
    if MUTABLE_EXTENSIONS.contains(&extension) {
        return false;
    }
    if IMMUTABLE_DIRECTORIES.iter().any(|known| path.contains(known)) || has_fingerprint(stem) {
        return true;
    }
    let is_in = |all: &[&str]| all.iter().any(|known| directory.ends_with(known));
    if is_in(&FRAMEWORK_DIRECTORIES) {
        // Astro appends `_` and a hash of the transformation to an image's hash.
        let is_hash = |part: &str| match part.split_at_checked(SHORT) {
            Some((hash, rest)) => is_short_hash(hash) && (rest.is_empty() || rest.starts_with('_')),
            None => false,
        };
        return stem.rsplit('.').next().is_some_and(is_hash);
    }
    // Angular writes its scripts and styles to the root.
    let is_bundle = directory.is_empty() && matches!(extension, "js" | "css");
    is_built && (is_bundle || is_in(&BUNDLER_DIRECTORIES)) && ends_with_hash(stem)
}

/// Hugo inserts an MD5 or SHA-2 digest before the extension.
fn has_fingerprint(stem: &str) -> bool {
    let digest = stem.rsplit_once('.').map_or("", |(_, digest)| digest);
    matches!(digest.len(), 32 | 64 | 96 | 128) && is_hexadecimal(digest)
}

fn ends_with_hash(stem: &str) -> bool {
    // Create React App and VitePress add these words after the hash.
    let stem = stem.trim_end_matches(".chunk").trim_end_matches(".lean");
    let last = stem.rsplit_once(['.', '-']).map_or("", |(_, last)| last);
    if matches!(last.len(), 8 | 16 | 20 | 32) && is_hexadecimal(last) {
        return true;
    }
    // A hash in base 64 may itself contain a hyphen.
    let parts = stem.len().checked_sub(SHORT).and_then(|at| stem.split_at_checked(at));
    parts.is_some_and(|(name, hash)| name.ends_with(['.', '-']) && is_short_hash(hash))
}

/// Digits alone are more likely a date or an ID.
fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        && text.bytes().any(|byte| byte.is_ascii_lowercase())
}

/// Rejects the few hashes that read like words, such as `settings`, `v2-final`, `Regular2` and `SemiBold`.
fn is_short_hash(text: &str) -> bool {
    let is_word = |rest: &str| {
        let letters = rest.split(|letter: char| !letter.is_ascii_lowercase()).next().unwrap_or("");
        letters.len() >= 3 && letters.contains(['a', 'e', 'i', 'o', 'u'])
    };
    let mut after_capitals = text.split(|letter: char| letter.is_ascii_uppercase()).skip(1);
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        && !after_capitals.all(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn framework_directories_and_fingerprints_need_no_build() {
        for path in [
            "_next/static/chunks/0cz1d0mv5g_q7.js",
            "docs/_next/static/media/logo.1a2b3c4d.svg",
            "_app/immutable/nodes/0.CnY2x-Qp.js",
            "_astro/index.Dk3_aQ9z.css",
            "_astro/photo.Dk3_aQ9z_Z1x8Kq2.webp",
            "_nuxt/B7xQ-2mK.js",
            "_nuxt/entry.B7xQ-2mK.css",
            &format!("css/main.min.{}.css", "3f".repeat(32)),
        ] {
            assert!(is_hashed(Path::new(path), false), "{path}");
        }
    }

    #[test]
    fn short_hashes_count_only_in_built_files() {
        for path in [
            "assets/index-D8b4DHJx.css",
            "assets/index-B-x_3aQz.js",
            "assets/index.md.Ck2PqL0a.lean.js",
            "main-5INURTSO.js",
            "main.0f3a9c1b7d2e4a65.js",
            "media/icons-QX7ZK2MA.woff2",
            "assets/js/runtime~main.4be1c07a.js",
            "static/js/453.8ab44547.chunk.js",
            &format!("assets/images/plant-{}.jpg", "3f".repeat(16)),
        ] {
            assert!(is_hashed(Path::new(path), true), "{path}");
            assert!(!is_hashed(Path::new(path), false), "{path}");
        }
    }

    #[test]
    fn other_files_never_match() {
        for path in [
            "assets/index.js",
            "assets/app-settings.js",
            "assets/app-v2-final.css",
            "assets/Inter-SemiBold.woff2",
            "assets/photo-20240101.jpg",
            "assets/index-D8b4DHJx.js.map",
            "assets/ä-äääää.js",
            "posts/video-D8b4DHJx.jpg",
            "post-D8b4DHJx.html",
            "_nuxt/builds/latest.json",
            "_nuxt/entry.js",
            "_nuxt/settings.js",
            "_app/version.json",
            "_next/static/release/_buildManifest.js",
            &format!("avatars/{}.png", "3f".repeat(16)),
        ] {
            assert!(!is_hashed(Path::new(path), true), "{path}");
        }
    }
}
