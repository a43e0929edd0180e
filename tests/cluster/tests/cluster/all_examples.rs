//! Every example, built twice, and one of them as a container image: `script/soak apps`. `examples.rs` has the short form
//! that always runs.

use std::io::Write as _;
use std::net::ToSocketAddrs as _;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::Platform;

use crate::examples::Example;

/// Each example and a text on its page.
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

pub(crate) async fn build_all_twice(platform: &Platform) -> anyhow::Result<()> {
    for example in EXAMPLES {
        let registry = REGISTRIES.iter().find(|(name, _)| *name == example.0);
        match registry {
            Some((name, host)) if (*host, 443).to_socket_addrs().is_err() => {
                // Written past the test harness, which captures `println!`.
                let line = format!(
                    "\nskipped: examples_build_and_deploy ({name}): cannot resolve {host}\n"
                );
                std::io::stdout().write_all(line.as_bytes())?;
            }
            _ => build_twice(platform, example).await.with_context(|| example.0)?,
        }
    }
    export_and_deploy_image(platform, "go")
}

#[expect(clippy::print_stdout, reason = "soak runs report their timings")]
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
        let output = example.git(platform, &["push", "flynn", "main"])?;
        ensure!(output.contains("=====> Application deployed"), "{output}");
        println!("{name}, {push} push: {:.1} s", begin.elapsed().as_secs_f64());
        example.until_page(platform, text).await?;
    }
    Ok(())
}

/// Exports an example as an OCI archive and deploys that to another app.
fn export_and_deploy_image(platform: &Platform, name: &str) -> anyhow::Result<()> {
    let file = platform.home().join("example.tar");
    platform.flynn(&["-a", name, "export", "--oci", &file.to_string_lossy()])?;
    platform.flynn(&["create", "--remote", "", "example-image"])?;
    let image = format!("oci-archive:{}", file.display());
    platform.flynn(&["-a", "example-image", "deploy", "--image", &image]).map(drop)
}
