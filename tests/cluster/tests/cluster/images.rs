//! Images pushed through the registry API, as docker does, are deployed with their configuration.

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, on_platform, routed_client, until};
use http::header::{CONTENT_TYPE, LOCATION, USER_AGENT};
use http::{Method, StatusCode};
use kit_http::{Client, ClientError, Request, Response};
use kit_oci::{Descriptor, Digest, Manifest, OCI_CONFIG, OCI_LAYER, OCI_MANIFEST};
use serde_json::json;

const APP: &str = "shipped";

/// A registry client for one app.
pub(crate) struct Docker {
    registry: Client,
    app: &'static str,
}

impl Docker {
    pub(crate) fn new(password: &str, app: &'static str) -> anyhow::Result<Self> {
        Ok(Self { registry: routed_client("images", password)?, app })
    }

    pub(crate) async fn pull(&self, blob: &Digest) -> Result<Vec<u8>, ClientError> {
        let get = Request::get(&format!("/v2/{}/blobs/{blob}", self.app));
        Ok(self.registry.send(get).await?.bytes().await?.into())
    }

    /// Pushes layers (plain archives) that run `/bin/test-apps MODE`.
    pub(crate) async fn push(
        &self,
        tag: &str,
        layers: &[Vec<u8>],
        mode: &str,
    ) -> anyhow::Result<Response> {
        let tars: Vec<_> = layers.iter().map(|layer| Digest::sha256(layer)).collect();
        let config = json!({
            "architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": tars},
            "config": {
                "Entrypoint": ["/bin/test-apps"], "Cmd": [mode], "ExposedPorts": {"3000/tcp": {}},
            },
        });
        let config = config.to_string().into_bytes();
        for blob in layers.iter().chain([&config]) {
            self.blob(blob).await?;
        }
        let parts = layers.iter().map(|layer| Descriptor::from_bytes(OCI_LAYER, layer)).collect();
        let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &config), parts);
        let path = format!("/v2/{}/manifests/{tag}", self.app);
        let put = Request::new(Method::PUT, &path).json(&manifest)?;
        let put = put.header(CONTENT_TYPE, OCI_MANIFEST)?.timeout(cluster_tests::TIMEOUT);
        // This client waits for the deployment however long it takes.
        Ok(self.registry.send_raw(put.header(USER_AGENT, "skopeo/1.18.0")?).await?)
    }

    async fn blob(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let digest = Digest::sha256(bytes);
        let known = Request::new(Method::HEAD, &format!("/v2/{}/blobs/{digest}", self.app));
        if self.registry.send(known).await.is_ok() {
            return Ok(());
        }
        let begin = Request::new(Method::POST, &format!("/v2/{}/blobs/uploads/", self.app));
        let begun = self.registry.send(begin).await?;
        let location = begun.headers().get(LOCATION).context("no place for the blob")?.to_str()?;
        let put = Request::new(Method::PUT, &format!("{location}?digest={digest}"));
        self.registry.send(put.body(bytes.to_owned())).await?;
        Ok(())
    }
}

/// An archive of files that can be executed.
pub(crate) fn archive(files: &[(&str, &[u8])]) -> anyhow::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        header.set_mtime(0);
        // The tar crate would reject the absolute names that ko and Nix write.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_cksum();
        archive.append(&header, *bytes)?;
    }
    Ok(archive.into_inner()?)
}

#[test]
fn image_push_deploys() {
    on_platform("images1", async |platform| {
        platform.flynn(&["create", "--remote", "", APP])?;
        let docker = Docker::new(&platform.key()?, APP)?;
        let program = std::fs::read(cluster_tests::binaries()?.join("test-apps"))?;
        let files: [(&str, &[u8]); 3] =
            [("/bin/test-apps", &program), ("data/old", b"old"), ("data/kept", b"kept")];
        let base = archive(&files)?;
        let pushed = docker.push("v1", std::slice::from_ref(&base), "hello").await?;
        let pushed = pushed.checked().await.with_context(|| platform.node.log())?;
        ensure!(pushed.status() == StatusCode::CREATED, "{pushed:?}");
        let page = format!("http://{APP}.{DOMAIN}/");
        let mut shown = String::new();
        let is_shown = until("the app responds", async || {
            shown = platform.fetch(&page).unwrap_or_default();
            shown.contains("Hello from Flynn on port 3000")
        });
        is_shown.await.with_context(|| shown.clone())?;

        // What a layer deletes is gone for programs, and what it does not is there.
        let above = archive(&[("data/.wh.old", b""), ("data/new", b"new")])?;
        docker.push("v2", &[base.clone(), above], "hello").await?.checked().await?;
        // The image's ENTRYPOINT comes first.
        let read = |name: &str| platform.flynn(&["-a", APP, "run", "read", name]);
        ensure!(read("/data/kept")?.contains("kept") && read("/data/new")?.contains("new"));
        ensure!(read("/data/old").is_err(), "a deleted file is there");

        // The push of an image that cannot start fails, and the old image keeps running.
        let failed = docker.push("v3", &[base], "no-such-program").await?;
        ensure!(failed.status() == StatusCode::FORBIDDEN, "{failed:?}");
        let output = String::from_utf8_lossy(&failed.bytes().await?).into_owned();
        ensure!(output.contains("not deployed") && output.contains("no such program"), "{output}");
        ensure!(platform.fetch(&page)?.contains("on port 3000"));
        Ok(())
    });
}
