//! The context that all steps of a build share.

use std::sync::{Arc, Mutex, PoisonError};

use crate::config::Config;
use crate::environment::Variables;
use crate::error::BuildError;
use crate::layout::Layout;
use crate::output::Output;
use crate::store::Store;

#[derive(Debug)]
pub(crate) struct Build<'a> {
    pub config: &'a Config,
    pub layout: &'a Layout,
    pub output: Output,
    pub stage: BuildStage,
    pub store: Store,
    /// The environment of buildpacks. Empty in a Dockerfile build.
    pub env: Variables,
}

impl<'a> Build<'a> {
    pub(crate) fn new(
        config: &'a Config,
        layout: &'a Layout,
        output: &Output,
        stage: &BuildStage,
    ) -> Result<Self, BuildError> {
        let store = Store::new(config).map_err(|error| BuildError::Store(Box::new(error)))?;
        let (output, stage) = (output.clone(), stage.clone());
        Ok(Self { config, layout, output, stage, store, env: Variables::new() })
    }

    pub(crate) fn layer_url(&self, id: &kit_artifact::LayerId) -> String {
        format!("{}/slugs/layers/{id}.squashfs", self.config.blobstore_url)
    }
}

/// The step that is running, for the timeout message.
#[derive(Clone, Debug, Default)]
pub(crate) struct BuildStage(Arc<Mutex<String>>);

impl BuildStage {
    pub(crate) fn set(&self, step: &str) {
        step.clone_into(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub(crate) fn get(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Runs blocking work on tokio's blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BuildError> + Send + 'static,
) -> Result<T, BuildError> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| BuildError::io("a build step was aborted")(error.into()))?
}
