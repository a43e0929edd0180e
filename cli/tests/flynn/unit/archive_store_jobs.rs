//! Tests of `commands::archive::store_jobs`.

use cli::internals::archive_store_jobs::layer_name;
use controller_api::Artifact;
use kit_artifact::LayerId;

#[test]
fn layer_names_follow_the_url_template() {
    let id: LayerId = "ab".repeat(32).parse().unwrap();
    let name = |directory: &str| {
        let layer_url_template =
            format!("http://blobstore.discoverd{directory}/layers/{{id}}.squashfs");
        layer_name(&Artifact { layer_url_template, ..Artifact::default() }, &id).ok()
    };
    assert_eq!(name("/slugs"), Some(format!("/slugs/layers/{id}.squashfs")));
    assert_eq!(name("/tarreceive"), Some(format!("/tarreceive/layers/{id}.squashfs")));
    assert_eq!(name("/repos"), None);
}
