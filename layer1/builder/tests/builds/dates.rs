//! The dates of a slug's files, from which web servers derive `ETag` and `Last-Modified`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use super::dependency_layers::{fixture, push};
use super::fixture::{Fixture, tar};

const DEPENDENCY: &str = "deps/a/index";

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// The date that a job of the newest slug sees. It is never in the future.
fn date(fixture: &Fixture, path: &str) -> u64 {
    let root = tempfile::tempdir().unwrap();
    for layer in fixture.newest_artifact()["manifest"]["rootfs"][0]["layers"].as_array().unwrap() {
        fixture.unpack_layer(layer, root.path());
    }
    let date = fs::metadata(root.path().join("app").join(path)).unwrap().mtime().cast_unsigned();
    assert!(date <= now(), "{path} is dated {date}");
    date
}

#[tokio::test]
async fn a_file_that_changes_or_changes_back_gets_a_later_date() {
    let mut fixture = fixture().await;
    let paths = ["page", "built", DEPENDENCY];
    let build = ("build.sh", "cp page built; touch -d @0 built; touch -d tomorrow page");
    let mut before = [now() - 1; 3];

    for version in ["1", "2", "1"] {
        push(&mut fixture, &[("lock", version), ("page", version), build]).await;
        let after = paths.map(|path| date(&fixture, path));
        assert!(before.iter().zip(&after).all(|(old, new)| old < new), "{before:?}, {after:?}");
        before = after;
    }
    fixture.stop().await;
}

#[tokio::test]
async fn unchanged_layers_keep_their_date_and_digest_without_the_cache() {
    for build in ["true", "rm -r deps/tool"] {
        let mut fixture = fixture().await;
        let files = [("lock", "1"), ("build.sh", build)];
        push(&mut fixture, &files).await;
        let first = fixture.newest_artifact();
        let puts = fixture.fakes.layer_puts();

        fixture.fakes.blobs.lock().unwrap().retain(|name, _| !name.contains("-cache.tgz"));
        assert!(push(&mut fixture, &files).await.contains("installing"));

        assert_eq!(fixture.newest_artifact()["manifest"]["rootfs"], first["manifest"]["rootfs"]);
        assert_eq!(fixture.fakes.layer_puts(), puts);
        fixture.stop().await;
    }
}

#[tokio::test]
async fn a_dependency_that_is_no_longer_patched_gets_a_later_date() {
    let mut fixture = fixture().await;
    push(&mut fixture, &[("lock", "1")]).await;
    push(&mut fixture, &[("lock", "1"), ("build.sh", "printf 2 >deps/a/index")]).await;
    let patched = date(&fixture, DEPENDENCY);

    push(&mut fixture, &[("lock", "1")]).await;
    let restored = date(&fixture, DEPENDENCY);
    push(&mut fixture, &[("lock", "1"), ("code", "1")]).await;

    assert!(patched < restored, "{patched}, {restored}");
    assert_eq!(date(&fixture, DEPENDENCY), restored);
    fixture.stop().await;
}

#[tokio::test]
async fn a_date_from_a_wrong_clock_is_not_kept() {
    let mut fixture = Fixture::with_compile("true").await;
    let start = now();
    fixture.build(&[("page", "1")]).await.ok();
    let mut config = fixture.config_after(&fixture.newest_artifact());
    let (_, fingerprint) = config.layer_dates[0].split_once(':').unwrap();
    config.layer_dates = vec![format!("{}:{fingerprint}", start + 3600), "invalid".to_owned()];

    fixture.build_with(config, tar(&[("page", "1")])).await.ok();

    assert!(date(&fixture, "page") >= start);
    fixture.stop().await;
}
