//! The layer transfers of the original client's `export` and `import`, and this client's export of an app that
//! `flynn docker push` deployed.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{DOMAIN, Platform, controller_client, on_platform, until};
use controller_api::{Client, NewJob};
use host_api::Attachment;
use host_api::frame::{ClientFrame, ServerFrame, Stream};

use crate::archives::save_image;

/// Runs `curl` with the blob store's release as a job of `app`. Returns its output if it succeeds.
async fn curl(
    api: &Client,
    app: &str,
    words: &str,
    input: &[u8],
) -> anyhow::Result<Option<Vec<u8>>> {
    let args: Vec<_> = format!("curl {words}").split(' ').map(str::to_owned).collect();
    let job = NewJob {
        release: api.app_release("blobstore").await?.id,
        disable_log: true,
        entrypoint: args[..1].to_vec(),
        cmd: args[1..].to_vec(),
        args,
        ..NewJob::default()
    };
    let (mut reader, mut writer) = Attachment::over(api.run_job_attached(app, &job).await?).split();
    for chunk in input.chunks(32 << 10) {
        writer.send(&ClientFrame::Stdin(chunk.to_vec().into())).await?;
    }
    // A job that reads no input may have exited already.
    drop(writer.send(&ClientFrame::Stdin(bytes::Bytes::new())).await);
    let mut output = Vec::new();
    loop {
        match reader.next_frame().await?.context("no exit status")? {
            ServerFrame::Data(Stream::Stdout, bytes) => output.extend_from_slice(&bytes),
            ServerFrame::Data(..) => {}
            ServerFrame::Exit(status) => return Ok((status == 0).then_some(output)),
            ServerFrame::Error(error) => bail!("{error}"),
        }
    }
}

/// Runs `flynn docker push` with a `docker` that saves the test image.
fn docker_push(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let directory = platform.home().join("fake-docker");
    std::fs::create_dir_all(&directory)?;
    save_image(&directory.join("docker.tar"))?;
    let docker = directory.join("docker");
    std::fs::write(&docker, "#!/bin/sh\n[ \"$1\" != save ] || exec cat \"$0.tar\"\n")?;
    std::fs::set_permissions(&docker, std::fs::Permissions::from_mode(0o755))?;
    let mut push = platform.flynn_command(&["-a", app, "docker", "push", "vintage"])?;
    let path = format!("{}:{}", directory.display(), std::env::var("PATH")?);
    platform.node.success(push.env("PATH", path))
}

/// The ID and content of the first layer in an export.
fn first_layer(export: &str) -> anyhow::Result<(String, Vec<u8>)> {
    for entry in tar::Archive::new(std::fs::File::open(export)?).entries()? {
        let (mut entry, mut content) = (entry?, Vec::new());
        let name = entry.path()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(id) = name.strip_suffix(".layer") {
            entry.read_to_end(&mut content)?;
            return Ok((id.to_owned(), content));
        }
    }
    bail!("the export has no layer")
}

#[test]
fn layers_are_exported_and_imported_by_both_clients() {
    on_platform("original1", async |platform| {
        // After the rename, clients derive another service name than the one in the app's routes.
        platform.flynn(&["create", "--remote", "", "antique"])?;
        platform.flynn(&["-a", "antique", "rename", "vintage"])?;
        docker_push(&platform, "vintage")?;
        platform.flynn(&["-a", "vintage", "scale", "app=1"])?;
        let export = platform.home().join("vintage.tar").to_string_lossy().into_owned();
        platform.flynn(&["-a", "vintage", "export", "-f", &export])?;
        platform.flynn(&["import", "-f", &export, "-n", "replica"])?;
        for app in ["antique", "vintage", "replica"] {
            let url = format!("http://{app}.{DOMAIN}/");
            until(&url, async || platform.fetch(&url).is_ok()).await?;
        }

        let api = controller_client(&platform.key()?)?;
        let (id, layer) = first_layer(&export)?;
        let url = |id: &str| format!("http://blobstore.discoverd/tarreceive/layers/{id}.squashfs");
        let get = async |app: &str, id: &str| {
            curl(&api, app, &format!("--include --http1.1 --location --raw {}", url(id)), b"").await
        };
        let header = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", layer.len());
        let response = Some([header.as_bytes(), &layer].concat());
        ensure!(get("vintage", &id).await? == response, "the download differs from the export");
        let new = "0123456789abcdef".repeat(4);
        let put = format!("--request PUT --upload-file - {}", url(&new));
        ensure!(curl(&api, "vintage", &put, &layer[..layer.len() / 2]).await?.is_none());
        ensure!(get("blobstore", &new).await?.is_none(), "a truncated layer was stored");
        // The second upload finds the layer.
        for app in ["vintage", "blobstore"] {
            ensure!(curl(&api, app, &put, &layer).await?.is_some(), "the upload in {app} failed");
        }
        ensure!(get("blobstore", &new).await? == response, "the download differs from the upload");
        let put = format!("-T - http://blobstore.discoverd/tarreceive/images/{new}.json");
        ensure!(curl(&api, "vintage", &put, b"{").await?.is_none(), "half a manifest was stored");
        ensure!(curl(&api, "vintage", &put, b"{}").await?.is_some(), "a manifest was refused");
        for app in ["vintage", "replica"] {
            platform.flynn(&["-a", app, "delete", "-y"])?;
        }
        Ok(())
    });
}
