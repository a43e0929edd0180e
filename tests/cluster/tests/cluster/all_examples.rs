//! Every example, built twice, and one of them as a container image: `script/soak apps`. `examples.rs` has the short form
//! that always runs.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, on_shared_platform};

use crate::examples::{Example, know_cluster};

/// The examples with what their pages say.
const EXAMPLES: [(&str, &str); 10] = [
    ("hello", "Hello from Flynn on port 8080"),
    ("hits", "Hits = "),
    ("static", "This page is a file."),
    ("procfile", "Hello from Flynn"),
    ("python", "Hello from Flynn, Python"),
    ("go", "Hello from Flynn, go1."),
    ("ruby", "Hello from Ruby"),
    ("php", "Hello from PHP"),
    ("java", "Hello from"),
    ("rust", "Hello from Rust"),
];
/// Its base image is on Docker Hub, which not every machine reaches.
const DOCKERFILE: (&str, &str) = ("dockerfile", "Hello from an image of");
const DOCKER_HUB: &str = "docker.io";

#[test]
fn every_example_builds_again_from_its_cache() {
    if std::env::var_os("ALL_EXAMPLES").is_none() {
        return;
    }
    on_shared_platform(async |platform| {
        know_cluster(&platform)?;
        for example in EXAMPLES {
            build_twice(&platform, example).await.with_context(|| example.0)?;
        }
        match build_twice(&platform, DOCKERFILE).await {
            Err(error) if format!("{error:?}").contains(DOCKER_HUB) => {
                println!("dockerfile: left out, because Docker Hub cannot be reached");
            }
            built => built?,
        }
        as_an_image(&platform, "go")
    });
}

#[expect(clippy::print_stdout, reason = "times are what a run is read for")]
async fn build_twice(
    platform: &Platform,
    (name, text): (&'static str, &str),
) -> anyhow::Result<()> {
    let example = Example::new(platform, name)?;
    if name == "hits" {
        example.flynn(platform, &["resource", "add", "postgres"])?;
    }
    for push in ["first", "second"] {
        example.git(platform, &["commit", "-q", "--allow-empty", "-m", push])?;
        let begin = Instant::now();
        let said = example.git(platform, &["push", "flynn", "main"])?;
        ensure!(said.contains("=====> Application deployed"), "{said}");
        println!("{name}, {push} push: {:.1} s", begin.elapsed().as_secs_f64());
        example.until_page(platform, text).await?;
    }
    Ok(())
}

/// An example leaves the platform as a file and comes back as a container image.
fn as_an_image(platform: &Platform, name: &str) -> anyhow::Result<()> {
    let file = platform.home().join("example.tar");
    platform.flynn(&["-a", name, "export", "--oci", &file.to_string_lossy()])?;
    platform.flynn(&["create", "--remote", "", "example-image"])?;
    let image = format!("oci-archive:{}", file.display());
    platform.flynn(&["-a", "example-image", "deploy", "--image", &image]).map(drop)
}
