//! Names the restored apps that were built for another CPU architecture.

use controller_api::{Architecture, ArchitectureMismatch, Client};
use kit_diagnostics::with_causes;
use kit_http::ClientError;

/// One warning for each such app. The data is complete without this check, so its failure is a warning too.
pub(super) async fn warnings(controller: &Client) -> Vec<String> {
    find(controller).await.unwrap_or_else(|error| {
        let cause = with_causes(&error);
        vec![format!("cannot check which apps are built for another architecture: {cause}")]
    })
}

async fn find(controller: &Client) -> Result<Vec<String>, ClientError> {
    let mut foreign = Vec::new();
    for artifact in controller.artifacts().await? {
        let found =
            ArchitectureMismatch::find(std::slice::from_ref(&artifact), Architecture::NATIVE);
        foreign.extend(artifact.id.zip(found));
    }
    let mut warnings = Vec::new();
    if foreign.is_empty() {
        return Ok(warnings);
    }
    for app in controller.apps().await? {
        let Some(id) = &app.release else { continue };
        let used = controller.release(id).await?.artifacts;
        if let Some((_, mismatch)) = foreign.iter().find(|(id, _)| used.contains(id)) {
            warnings.push(format!("{} is not started, because {mismatch}", app.name));
        }
    }
    warnings.sort();
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use axum::extract::Path;
    use axum::routing::get;
    use axum::{Json, Router};
    use kit_tasks::Tasks;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn apps_of_another_architecture_are_named() {
        let id = |number: u8| format!("0f0e0d0c-1111-4222-8333-{number:012}");
        let image = |number: u8, architecture: &str| json!({"id": id(number), "manifest": {"rootfs": [{"platform": {"architecture": architecture}}]}});
        let images = json!([image(1, "amd64"), image(2, "arm64")]);
        let apps = json!([{"name": "a", "release": id(1)}, {"name": "b", "release": id(2)}, {"name": "c"}]);
        // Each release has the image with its own ID.
        let release = async |Path(id): Path<String>| Json(json!({"artifacts": [id]}));
        let routes = Router::new()
            .route("/artifacts", get(async move || Json(images)))
            .route("/apps", get(async move || Json(apps)))
            .route("/releases/{id}", get(release));
        let (listener, tasks) =
            (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), Tasks::root("test"));
        let base = format!("http://{}", listener.local_addr().unwrap());
        kit_http::serve(&tasks, listener, routes).unwrap();
        let found = warnings(&Client::new(&base, "key").unwrap()).await;
        let want = match Architecture::NATIVE {
            Architecture::Amd64 => "b is not started, because the release is built for arm64",
            Architecture::Arm64 => "a is not started, because the release is built for amd64",
        };
        assert!(found.len() == 1 && found[0].starts_with(want), "{found:?}");
    }
}
