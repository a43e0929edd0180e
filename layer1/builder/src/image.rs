//! The slug as an image: its manifest and its artifact.

use std::collections::BTreeMap;

use kit_artifact::{
    Architecture, Artifact, BLOBSTORE_META, DEFAULT_ENTRYPOINT, Entrypoint, ImageManifest, Layer,
    ManifestError, Platform, Rootfs, STATIC_TYPES_META,
};
use kit_ids::ArtifactId;
use slug::SlugInfo;

use crate::config::User;

/// Makes each manifest unique: identical slugs share layers, but a manifest is deleted with its artifact.
const SLUG_META: &str = "slugbuilder.slug";
/// The slug's process types, separated by commas.
const PROCESS_TYPES_META: &str = "slugbuilder.process_types";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// An image ready to be stored.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    pub artifact: Artifact,
    pub manifest_url: String,
    pub manifest: Vec<u8>,
}

impl Image {
    /// `layers` are ordered bottom to top. `tools` are mounted only in the next build.
    pub(crate) fn new(
        slug: &ArtifactId,
        blobstore: &str,
        layers: Vec<Layer>,
        info: &SlugInfo,
        tools: &[Layer],
    ) -> Result<Self, ManifestError> {
        let has_runtimes = layers.len() > 1 || !tools.is_empty();
        let rootfs = Rootfs { platform: Some(Platform::linux(Architecture::NATIVE)), layers };
        let manifest = ImageManifest {
            entrypoints: BTreeMap::from([(DEFAULT_ENTRYPOINT.to_owned(), entrypoint())]),
            meta: BTreeMap::from([(SLUG_META.to_owned(), slug.to_string())]),
            rootfs: vec![rootfs],
            ..ImageManifest::default()
        };
        let (text, id) = manifest.canonical()?;
        let manifest_url = format!("{blobstore}/slugs/images/{id}.json");
        let template = format!("{blobstore}/slugs/layers/{{id}}.squashfs");
        let mut artifact = Artifact::of_manifest(manifest, manifest_url.as_str(), template)?;
        artifact.id = Some(slug.clone());
        artifact.meta.insert(BLOBSTORE_META.to_owned(), "true".to_owned());
        for (key, types) in
            [(PROCESS_TYPES_META, info.process_types()), (STATIC_TYPES_META, info.static_types())]
        {
            if !types.is_empty() {
                artifact.meta.insert(key.to_owned(), types.join(","));
            }
        }
        if has_runtimes {
            artifact.meta.insert(
                slug::META_RUNTIMES_VERIFIED.to_owned(),
                slug::RUNTIMES_READ_BACK.to_owned(),
            );
        }
        if !tools.is_empty()
            && let Ok(tools) = serde_json::to_string(tools)
        {
            artifact.meta.insert(slug::META_TOOLS.to_owned(), tools);
        }
        Ok(Self { artifact, manifest_url, manifest: text })
    }

    /// Names the layers of complete installs, which only the next build mounts.
    pub(crate) fn set_dependencies(&mut self, installs: &[Layer]) {
        if !installs.is_empty() {
            let meta = &mut self.artifact.meta;
            meta.insert(
                slug::META_DEPENDENCIES.to_owned(),
                serde_json::json!(installs).to_string(),
            );
            meta.insert(
                slug::META_RUNTIMES_VERIFIED.to_owned(),
                slug::RUNTIMES_READ_BACK.to_owned(),
            );
        }
    }
}

fn entrypoint() -> Entrypoint {
    let env = [("PATH", PATH), ("TERM", "xterm"), ("HOME", "/app")];
    Entrypoint {
        env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        cwd: "/app".to_owned(),
        args: vec!["/runner/init".to_owned(), "bash".to_owned()],
        uid: Some(User::FLYNN.uid),
        gid: Some(User::FLYNN.gid),
        ..Entrypoint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slug_has_the_expected_wire_format() {
        let slug: ArtifactId = "0f0e0d0c-2222-4222-8333-abcdefabcdef".parse().unwrap();
        let mut digest = kit_artifact::LayerDigest::new();
        digest.update(b"layer");
        let layer = digest.finish();
        let id = layer.id.to_string();
        let procfile = slug::Procfile::parse("web: /runner/static\nworker: work\n");
        let info = SlugInfo::new(Some(procfile), slug::Release::default());
        let image = Image::new(&slug, "http://b", vec![layer], &info, &[]).unwrap();
        let architecture = Architecture::NATIVE;
        let want = format!(
            r#"{{"_type":"application/vnd.flynn.image.manifest.v1+json","entrypoints":{{"_default":{{"args":["/runner/init","bash"],"cwd":"/app","env":{{"HOME":"/app","PATH":"{PATH}","TERM":"xterm"}},"gid":5000,"uid":5000}}}},"meta":{{"slugbuilder.slug":"{slug}"}},"rootfs":[{{"layers":[{{"hashes":{{"sha512_256":"{id}"}},"id":"{id}","length":5,"type":"application/vnd.flynn.image.squashfs.v1"}}],"platform":{{"architecture":"{architecture}","os":"linux"}}}}]}}"#
        );
        assert_eq!(String::from_utf8(image.manifest.clone()).unwrap(), want);
        let wire = serde_json::to_value(&image.artifact).unwrap();
        assert_eq!(wire["id"], slug.as_str());
        assert_eq!(wire["type"], "flynn");
        assert_eq!(wire["uri"], image.manifest_url);
        assert_eq!(wire["size"], want.len());
        assert_eq!(wire["layer_url_template"], "http://b/slugs/layers/{id}.squashfs");
        assert_eq!(
            wire["meta"],
            serde_json::json!({
                "blobstore": "true",
                "slugbuilder.process_types": "web,worker",
                "slugbuilder.static_types": "web",
            })
        );
        let without = Image::new(&slug, "http://b", vec![], &SlugInfo::default(), &[]).unwrap();
        assert!(!without.artifact.meta.contains_key(PROCESS_TYPES_META));
    }
}
