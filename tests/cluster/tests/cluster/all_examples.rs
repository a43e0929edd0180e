//! The examples with large toolchains or public registries, each built twice. `examples.rs` has the others.

use std::io::Write as _;
use std::net::ToSocketAddrs as _;

use anyhow::Context as _;
use cluster_tests::{Platform, on_platform};

use crate::examples::{Example, configure_git, deploy, push_twice};

#[test]
fn python_and_go_examples_deploy() {
    on_platform("examples2", async |platform| {
        configure_git(&platform)?;
        deploy(&platform, "python", "Hello from Flynn, Python 3.13").await?;
        deploy(&platform, "go", "Hello from Flynn, go1.25").await?;
        export_and_deploy_image(&platform, "go")
    });
}

#[test]
fn java_and_rust_examples_deploy() {
    on_platform("examples3", async |platform| {
        configure_git(&platform)?;
        deploy(&platform, "java", "Hello from").await?;
        deploy(&platform, "rust", "Hello from Rust").await
    });
}

/// Not every machine reaches these registries.
#[test]
fn examples_deploy_from_rubygems_packagist_and_docker_hub() {
    on_platform("examples5", async |platform| {
        configure_git(&platform)?;
        for (name, registry, text) in [
            ("ruby", "rubygems.org", "Hello from Ruby"),
            ("php", "repo.packagist.org", "Hello from PHP"),
            ("dockerfile", "registry-1.docker.io", "Hello from an image of"),
        ] {
            if (registry, 443).to_socket_addrs().is_err() {
                // Written past the test harness, which captures `println!`.
                let line = format!("\nskipped: the example {name}: cannot resolve {registry}\n");
                std::io::stdout().write_all(line.as_bytes())?;
                continue;
            }
            push_twice(&platform, &Example::new(&platform, name)?, text).await.context(name)?;
        }
        Ok(())
    });
}

/// Exports an example as an OCI archive and deploys that to another app.
fn export_and_deploy_image(platform: &Platform, name: &str) -> anyhow::Result<()> {
    let file = platform.home().join("example.tar");
    platform.flynn(&["-a", name, "export", "--oci", &file.to_string_lossy()])?;
    platform.flynn(&["create", "--remote", "", "example-image"])?;
    let image = format!("oci-archive:{}", file.display());
    platform.flynn(&["-a", "example-image", "deploy", "--image", &image]).map(drop)
}
