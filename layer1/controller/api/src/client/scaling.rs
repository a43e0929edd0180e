//! Requests for formations, scale requests and scaling policies.

use kit_http::ClientError;
use kit_ids::ReleaseId;

use super::{Client, path};
use crate::{
    AppScaling, ExpandedFormation, Formation, ProcessScaling, ScaleRequest, ScalingPolicy,
};

impl Client {
    pub async fn formations(&self, app: &str) -> Result<Vec<Formation>, ClientError> {
        self.http.get_json(&path(&["apps", app, "formations"])).await
    }

    pub async fn formation(
        &self,
        app: &str,
        release: &ReleaseId,
    ) -> Result<Formation, ClientError> {
        self.http.get_json(&formation_path(app, release)).await
    }

    /// One formation with everything needed to start its jobs.
    pub async fn expanded_formation(
        &self,
        app: &str,
        release: &ReleaseId,
    ) -> Result<ExpandedFormation, ClientError> {
        self.http.get_json(&format!("{}?expand=true", formation_path(app, release))).await
    }

    /// Sets a release's process counts. Omitted types are scaled to zero only if all are omitted.
    pub async fn put_formation(
        &self,
        app: &str,
        release: &ReleaseId,
        formation: &Formation,
    ) -> Result<Formation, ClientError> {
        self.http.put_json(&formation_path(app, release), formation).await
    }

    /// Scales a release to zero and deletes its formation.
    pub async fn delete_formation(
        &self,
        app: &str,
        release: &ReleaseId,
    ) -> Result<(), ClientError> {
        self.http.delete(&formation_path(app, release)).await
    }

    /// All formations with at least one job.
    pub async fn active_formations(&self) -> Result<Vec<ExpandedFormation>, ClientError> {
        self.list("/formations?active=true").await
    }

    /// Like [`Self::active_formations`]. With the component key, the releases have their write-only values.
    pub async fn resolved_formations(&self) -> Result<Vec<ExpandedFormation>, ClientError> {
        self.list("/formations?active=true&resolve=true").await
    }

    /// Like [`Self::expanded_formation`]. With the component key, the release has its write-only values.
    pub async fn resolved_formation(
        &self,
        app: &str,
        release: &ReleaseId,
    ) -> Result<ExpandedFormation, ClientError> {
        let path = format!("{}?expand=true&resolve=true", formation_path(app, release));
        self.http.get_json(&path).await
    }

    /// Creates a scale request or, with a state other than pending, reports its result.
    pub async fn put_scale(
        &self,
        app: &str,
        release: &ReleaseId,
        request: &ScaleRequest,
    ) -> Result<ScaleRequest, ClientError> {
        self.http.put_json(&path(&["apps", app, "scale", release.as_str()]), request).await
    }

    /// The app's scaling policies and their latest decisions.
    pub async fn scaling(&self, app: &str) -> Result<AppScaling, ClientError> {
        self.http.get_json(&path(&["apps", app, "scaling"])).await
    }

    /// Replaces the scaling policy of a process type. An empty policy removes it.
    pub async fn set_scaling_policy(
        &self,
        app: &str,
        process_type: &str,
        policy: &ScalingPolicy,
    ) -> Result<ProcessScaling, ClientError> {
        self.http.put_json(&path(&["apps", app, "scaling", process_type]), policy).await
    }
}

fn formation_path(app: &str, release: &ReleaseId) -> String {
    path(&["apps", app, "formations", release.as_str()])
}
