//! Every example, built twice, and one of them as a container image: `script/soak apps`. `examples.rs` has the short form
//! that always runs.

use std::net::ToSocketAddrs as _;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::Platform;

use crate::examples::Example;

/// The examples with what their pages say.
const EXAMPLES: [(&str, &str); 11] = [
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
    ("dockerfile", "Hello from an image of"),
];
/// Registries that not every machine reaches, and the example that needs each.
const REGISTRIES: [(&str, &str); 3] = [
    ("ruby", "rubygems.org"),
    ("php", "repo.packagist.org"),
    ("dockerfile", "registry-1.docker.io"),
];

#[expect(clippy::print_stdout, reason = "a run has to say what it left out")]
pub(crate) async fn build_all_twice(platform: &Platform) -> anyhow::Result<()> {
    for example in EXAMPLES {
        let registry = REGISTRIES.iter().find(|(name, _)| *name == example.0);
        match registry {
            Some((name, host)) if (*host, 443).to_socket_addrs().is_err() => {
                println!("{name}: left out, because this machine cannot resolve {host}");
            }
            _ => build_twice(platform, example).await.with_context(|| example.0)?,
        }
    }
    as_an_image(platform, "go")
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
