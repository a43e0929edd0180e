//! Deploying container images from Docker, archives and registries.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::demo::Demo;
use crate::registry::TestRegistry;

/// The digest of the tar in tests/programs/image.
const LAYER: &str = "f806e881bf11ed408554bcc0a65a5add0b756488b1357469510ffafe17cb3fa8";

/// The user has docker. The responses of the cluster's registry are scripted, because the fixture has none.
async fn start() -> Demo {
    let mut demo = Demo::start().await;
    demo.user.use_images_of(&demo.proxy);
    demo.empty_app("new").await;
    demo
}

/// Stores an artifact as the cluster's registry creates it of the image `img:1`.
async fn artifact(demo: &Demo) -> Value {
    let mut manifest: Value = serde_json::from_str(fixture::MANIFEST).unwrap();
    manifest["meta"] = json!({"image.entrypoint": "[\"/bin/serve\"]", "image.ports": "[3000]"});
    let artifact = json!({
        "type": "flynn", "uri": "http://blobstore.discoverd/m.json", "manifest": manifest,
        "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs",
    });
    demo.post("/artifacts", &artifact.to_string()).await.ok()
}

#[tokio::test]
async fn docker_push_sends_layers_and_makes_a_release() {
    let demo = start().await;
    let artifact = artifact(&demo).await;
    let id = crate::demo::text(&artifact["id"]);
    let config = hex::encode(Sha256::digest(include_bytes!("../programs/image/config.json")));
    for app in ["new", "demo"] {
        let begin = format!("POST /v2/{app}/deploy/blobs/uploads/");
        demo.proxy.answer_headers(&begin, 202, &[("location", "/upload/1?state=x")], "");
        let put = format!("PUT /v2/{app}/deploy/manifests/latest");
        demo.proxy.answer_headers(&put, 201, &[("flynn-artifact", &id)], "");
    }
    let upload = format!("PUT /upload/1?state=x&digest=sha256%3A{LAYER}");
    demo.proxy.answer_status(&upload, 201, "");
    demo.proxy.answer_status(&format!("PUT /upload/1?state=x&digest=sha256%3A{config}"), 201, "");
    let lines = [
        "2| deploying Docker image: img:1",
        "2| exporting image with 'docker save img:1'",
        "2| Uploading layer 1 of 1 (…)",
        "2| Released v1: Deploy …",
        "2| Docker image deployed, scale it with 'flynn scale app=N'",
    ];
    demo.check("-a new docker push img:1", 0, &lines).await;
    let release = demo.release("new").await;
    assert_eq!(release["artifacts"][0], artifact["id"]);
    assert_eq!((&release["env"]["FOO"], &release["env"]["TAB"]), (&"BAR".into(), &"a\tb".into()));
    let app = &release["processes"]["app"];
    assert_eq!(app["args"], json!(["/bin/serve", "--all"]));
    assert_eq!((&app["service"], &app["ports"][0]["port"]), (&"new-web".into(), &3000.into()));

    // Existing layers are not uploaded again, and user-set variables are kept.
    demo.proxy.answer(&format!("HEAD /v2/demo/deploy/blobs/sha256:{LAYER}"), "");
    demo.succeeds("-a demo docker push img:1").await;
    assert_eq!(demo.release("demo").await["artifacts"][0], artifact["id"]);
    assert_eq!(demo.env("demo").await["FOO"], "bar");
    let mut uploads = demo.proxy.changes();
    uploads.retain(|change| change.starts_with(&upload));
    assert_eq!(uploads, [format!("{upload} not a real layer")]);
}

#[tokio::test]
async fn docker_push_errors_are_explained() {
    let mut demo = start().await;
    let user = &mut demo.user;
    let output = user.flynn("-a demo docker push other").await;
    assert!(output.status == 1 && output.err.contains("`docker save other` failed"), "{output:?}");
    let path = user.environment.path.take();
    let output = user.flynn("-a demo docker push img:1").await;
    assert!(output.err.contains("neither docker nor podman was found"), "{output:?}");
    user.environment.path = path;
    user.write_rc(&user.read_rc().replace("ImageURL", "X"));
    demo.fails("-a demo docker push img:1", "error: the cluster has no ImageURL").await;
    demo.assert_unchanged();
}

#[tokio::test]
async fn an_image_of_a_registry_is_pinned_and_started() {
    let (mut demo, registry) = (start().await, TestRegistry::start().await);
    let artifact = crate::demo::text(&artifact(&demo).await["id"]);
    for app in ["new", "bot"] {
        let location = [("location", "/upload/1?state=x")];
        demo.proxy.answer_headers(
            &format!("POST /v2/{app}/deploy/blobs/uploads/"),
            202,
            &location,
            "",
        );
        let put = format!("PUT /v2/{app}/deploy/manifests/latest");
        demo.proxy.answer_headers(&put, 201, &[("flynn-artifact", &artifact)], "");
    }
    for digest in [&registry.layer, &registry.config] {
        let put = format!("PUT /upload/1?state=x&digest={}", digest.replace(':', "%3A"));
        demo.proxy.answer_status(&put, 201, "");
    }
    demo.proxy.answer("GET /domain", r#"{"architecture": "arm64"}"#);
    demo.user.environment.path = None;
    let image = format!("{}/shop/web:1", registry.host);
    let login = format!(r#"{{"auths": {{"{}": {{"auth": "bWU6cHc="}}}}}}"#, registry.host);
    std::fs::create_dir(demo.user.home.path().join(".docker")).expect("a dir");
    std::fs::write(demo.user.home.path().join(".docker/config.json"), login).expect("a login");
    let deploy = async |app: &str, options: &str| {
        demo.flynn(&format!("-a {app} deploy --platform linux/arm64 --image {image} {options}"))
            .await
    };

    let output = deploy("new", "--process worker=work~--all").await;
    let release = demo.release("new").await;
    for line in [
        format!("Deploying {image} from {}", registry.host),
        "Uploading layer 1 of 1 (10B)".to_owned(),
        "Requests go to port 3000 (the image exposes 3000). For another port: flynn env set PORT=NUMBER".to_owned(),
        format!("Created release {} with {}.", crate::demo::text(&release["id"]), registry.manifest),
    ] {
        assert!(output.status == 0 && output.err.lines().any(|it| it == line), "{line}: {output:?}");
    }
    assert_eq!(release["meta"]["image"], image);
    assert_eq!(release["meta"]["image.source"], image);
    assert_eq!(release["meta"]["image.digest"], registry.manifest);
    assert_eq!(release["processes"]["web"]["ports"][0]["port"], 3000);
    assert_eq!(release["processes"]["worker"]["args"], json!(["/bin/serve", "work", "--all"]));
    demo.check("-a new scale", 0, &["1| web=1 worker=0"]).await;

    assert_eq!(deploy("new", "--port 9000").await.status, 0);
    let release = demo.release("new").await;
    assert_eq!(release["processes"]["web"]["ports"][0]["port"], 9000);
    assert_eq!(release["env"]["PORT"], "9000");
    demo.empty_app("bot").await;
    assert_eq!(deploy("bot", "--no-web").await.status, 0);
    demo.check("-a bot scale", 0, &["1| web=0 worker=1"]).await;
    for options in ["--port 0", "--port 80 --no-web"] {
        assert_ne!(deploy("new", options).await.status, 0, "{options}");
    }
}

#[tokio::test]
async fn unavailable_images_are_explained() {
    let (demo, registry) = (start().await, TestRegistry::start().await);
    let user = &demo.user;
    let deploy = async |image: &str| {
        let output = user.flynn(&format!("-a demo deploy --image {image}")).await;
        assert_eq!(output.status, 1, "{output:?}");
        output.err
    };
    let host = &registry.host;
    let private = deploy(&format!("{host}/shop/web:1")).await;
    assert!(private.contains(&format!("docker login {host}")), "{private}");
    let open = deploy(&format!("{host}/open/none:1")).await;
    assert!(open.contains("image or tag not found"), "{open}");
    for (image, want) in [
        ("oci-archive:none.tar", "none.tar"),
        ("Shop", "invalid image reference"),
        ("img:1~--platform~linux/s390x", "invalid image reference"),
    ] {
        let error = deploy(image).await;
        assert!(error.contains(want), "{image}: {error}");
    }
    let other = user.flynn("-a demo deploy --platform linux/s390x --image img:1").await;
    assert!(other.err.contains("--platform linux/s390x: the cluster runs linux/"), "{other:?}");
    demo.assert_unchanged();
}
