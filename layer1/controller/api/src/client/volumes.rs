//! Requests that remove, restore, resize, move, download and upload an app's volumes.

use kit_http::{ClientError, Request, Response};

use super::path::with_query;
use super::{Client, path};
use crate::{
    ClaimedVolumes, NewVolumeMove, OrphanedVolume, ResizedVolume, Volume, VolumeClaim, VolumeMove,
};

impl Client {
    /// The app's volumes that belong in a backup or export.
    pub async fn persistent_volumes(&self, app: &str) -> Result<Vec<Volume>, ClientError> {
        self.http.get_json(&path(&["apps", app, "volumes", "persistent"])).await
    }

    /// Returns the response whose body is the volume's files as a gzip-compressed tar archive.
    pub async fn download_volume(&self, app: &str, id: &str) -> Result<Response, ClientError> {
        self.download_volume_part(app, id, &host_api::CopyPart::default()).await
    }

    /// The same, for one of several volumes that belong together.
    pub async fn download_volume_part(
        &self,
        app: &str,
        id: &str,
        part: &host_api::CopyPart,
    ) -> Result<Response, ClientError> {
        self.http.send(part.request(&path(&["apps", app, "volumes", id, "files"]))?).await
    }

    /// Creates a volume with the release, process type, path, size and (optionally) host of `volume`. `with_archive`
    /// adds its files to the request as a gzip-compressed tar archive, for example with [`Request::body_stream`].
    pub async fn upload_volume(
        &self,
        app: &str,
        volume: &Volume,
        with_archive: impl FnOnce(Request) -> Request,
    ) -> Result<Volume, ClientError> {
        let mut query =
            Vec::from_iter(volume.release.as_ref().map(|id| ("release", id.to_string())));
        query.extend(name(&volume.job_type, &volume.path));
        query.extend((!volume.name.is_empty()).then(|| ("name", volume.name.clone())));
        query.push(("size", volume.size.to_string()));
        query.extend(volume.host_id.as_ref().map(|id| ("host", id.to_string())));
        let url = with_query(&path(&["apps", app, "volumes"]), &query);
        let request = Request::new(http::Method::POST, &url)
            .header(http::header::CONTENT_TYPE, "application/gzip")?;
        self.http.call(with_archive(request).timeout(host_api::VOLUME_UPLOAD_TIMEOUT)).await
    }

    /// Removes all volumes of a process type at a path. Their data is kept
    /// until [`Volume::kept_until`].
    pub async fn remove_volumes(
        &self,
        app: &str,
        process_type: &str,
        at: &str,
    ) -> Result<Vec<Volume>, ClientError> {
        let name = name(process_type, at);
        self.delete_json(&with_query(&path(&["apps", app, "volumes"]), &name)).await
    }

    /// Grows all volumes of a process type at a path to `size` bytes.
    pub async fn resize_volumes(
        &self,
        app: &str,
        process_type: &str,
        at: &str,
        size: u64,
    ) -> Result<Vec<ResizedVolume>, ClientError> {
        let url = with_query(&path(&["apps", app, "volumes", "resize"]), &name(process_type, at));
        let request =
            Request::new(http::Method::POST, &url).json(&host_api::VolumeResize { size })?;
        self.http.call(request.timeout(std::time::Duration::from_secs(600))).await
    }

    /// Restores the most recently removed volumes of a process type at a path.
    pub async fn restore_volumes(
        &self,
        app: &str,
        process_type: &str,
        at: &str,
    ) -> Result<Vec<Volume>, ClientError> {
        let name = name(process_type, at);
        let url = with_query(&path(&["apps", app, "volumes", "restore"]), &name);
        self.http.call(Request::new(http::Method::POST, &url)).await
    }

    /// The volumes of deleted apps that the caller can give to this app.
    pub async fn orphaned_volumes(&self, app: &str) -> Result<Vec<OrphanedVolume>, ClientError> {
        self.http.get_json(&path(&["apps", app, "volumes", "orphaned"])).await
    }

    /// Gives an app the volumes that the deleted app `from` had for a process type at a path.
    pub async fn adopt_volumes(
        &self,
        app: &str,
        from: &str,
        process_type: &str,
        at: &str,
    ) -> Result<Vec<Volume>, ClientError> {
        let mut query = Vec::from(name(process_type, at));
        query.push(("from", from.to_owned()));
        let url = with_query(&path(&["apps", app, "volumes", "adopt"]), &query);
        self.http.call(Request::new(http::Method::POST, &url)).await
    }

    /// The shared volumes of a job, which are created if they are new. For the scheduler.
    pub async fn claim_volumes(
        &self,
        app: &str,
        claim: &VolumeClaim,
    ) -> Result<ClaimedVolumes, ClientError> {
        let url = path(&["apps", app, "volumes", "claim"]);
        self.http.call(Request::new(http::Method::POST, &url).json(claim)?).await
    }

    /// Removes a shared volume that no release mounts. Its data is kept until [`Volume::kept_until`].
    pub async fn remove_shared_volume(
        &self,
        app: &str,
        name: &str,
    ) -> Result<Vec<Volume>, ClientError> {
        let query = [("name", name.to_owned())];
        self.delete_json(&with_query(&path(&["apps", app, "volumes"]), &query)).await
    }

    /// Grows a shared volume to `size` bytes.
    pub async fn resize_shared_volume(
        &self,
        app: &str,
        name: &str,
        size: u64,
    ) -> Result<Vec<ResizedVolume>, ClientError> {
        let query = [("name", name.to_owned())];
        let url = with_query(&path(&["apps", app, "volumes", "resize"]), &query);
        let request =
            Request::new(http::Method::POST, &url).json(&host_api::VolumeResize { size })?;
        self.http.call(request.timeout(std::time::Duration::from_secs(600))).await
    }

    /// Restores a shared volume that was removed, or that the deleted app `from` had.
    pub async fn restore_shared_volume(
        &self,
        app: &str,
        name: &str,
        from: Option<&str>,
    ) -> Result<Vec<Volume>, ClientError> {
        let mut query = vec![("name", name.to_owned())];
        query.extend(from.map(|from| ("from", from.to_owned())));
        let action = if from.is_some() { "adopt" } else { "restore" };
        let url = with_query(&path(&["apps", app, "volumes", action]), &query);
        self.http.call(Request::new(http::Method::POST, &url)).await
    }

    /// Starts to move a volume to another host.
    pub async fn move_volume(
        &self,
        app: &str,
        request: &NewVolumeMove,
    ) -> Result<VolumeMove, ClientError> {
        let url = path(&["apps", app, "volume-moves"]);
        self.http.call(Request::new(http::Method::POST, &url).json(request)?).await
    }

    /// The moves of the volumes that the app's jobs may use, the newest first.
    pub async fn volume_moves(&self, app: &str) -> Result<Vec<VolumeMove>, ClientError> {
        self.http.get_json(&path(&["apps", app, "volume-moves"])).await
    }

    pub async fn volume_move(&self, app: &str, id: &str) -> Result<VolumeMove, ClientError> {
        self.http.get_json(&path(&["apps", app, "volume-moves", id])).await
    }

    /// Requests that a move is undone. It fails after the switch.
    pub async fn cancel_volume_move(&self, app: &str, id: &str) -> Result<VolumeMove, ClientError> {
        let url = path(&["apps", app, "volume-moves", id, "cancel"]);
        self.http.call(Request::new(http::Method::POST, &url)).await
    }
}

fn name(process_type: &str, path: &str) -> [(&'static str, String); 2] {
    [("type", process_type.to_owned()), ("path", path.to_owned())]
}
