//! Unit tests of `architecture`.

use controller_api::{ArchitectureMismatch, Artifact, META_SYSTEM_IMAGE};
use kit_artifact::Architecture;
use serde_json::{Value, json};

#[test]
fn architecture_defaults_to_amd64_and_system_images_always_match() {
    use Architecture::{Amd64, Arm64};
    let built = |artifact: &Value, cluster| {
        let artifact: Artifact = serde_json::from_value(artifact.clone()).unwrap();
        ArchitectureMismatch::find(&[artifact], cluster).map(|found| found.built)
    };
    let mut arm = json!({"manifest": {"rootfs": [{"platform": {"architecture": "arm64"}}]}});
    assert_eq!((built(&arm, Amd64), built(&arm, Arm64)), (Some(Arm64), None));
    let old = json!({"manifest": {"rootfs": [{"layers": []}]}});
    assert_eq!((built(&old, Amd64), built(&old, Arm64)), (None, Some(Amd64)));
    assert_eq!(built(&json!({}), Arm64), None);
    arm["meta"] = json!({META_SYSTEM_IMAGE: "true"});
    assert_eq!(built(&arm, Amd64), None);
}

#[test]
fn amd64_runs_uploaded_images_whatever_their_label() {
    use Architecture::{Amd64, Arm64};
    let (uploaded, pushed) =
        (json!({"blobstore": "true"}), json!({"blobstore": "true", "image": "shop:1"}));
    for (label, meta, cluster, mismatches) in [
        ("arm64", &uploaded, Amd64, false),
        ("arm64", &uploaded, Arm64, false),
        ("amd64", &uploaded, Arm64, true),
        ("arm64", &pushed, Amd64, true),
        ("386", &pushed, Amd64, false),
        ("", &pushed, Amd64, false),
    ] {
        let manifest = json!({"rootfs": [{"platform": {"architecture": label}}]});
        let artifact: Artifact =
            serde_json::from_value(json!({"meta": meta, "manifest": manifest})).unwrap();
        let found = ArchitectureMismatch::find(&[artifact], cluster);
        assert_eq!(found.is_some(), mismatches, "{label} with {meta} on {cluster}");
    }
}
