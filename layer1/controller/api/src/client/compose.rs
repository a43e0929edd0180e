//! Requests about compose projects and templates.

use std::collections::BTreeMap;

use kit_http::{ClientError, Request};
use kit_ids::OperationId;

use super::path::with_query;
use super::{Client, path};
use crate::{
    ComposeDefinition, ComposeImport, ComposeImportStart, ComposeOperation, ComposePlan,
    ComposeProject, ComposeRequest, ComposeSource, DeletedComposeProject, Template,
};

type Result<T> = std::result::Result<T, ClientError>;

impl Client {
    /// Changes nothing. A plan with refusals is not an error.
    pub async fn plan_compose(
        &self,
        project: &str,
        request: &ComposeRequest,
    ) -> Result<ComposePlan> {
        self.http.post_json(&path(&["compose", project, "plan"]), request).await
    }

    /// Plans a request that a person will confirm. The request accepts the risks that the plan lists.
    pub async fn plan_compose_for_review(
        &self,
        project: &str,
        request: &mut ComposeRequest,
    ) -> Result<ComposePlan> {
        let plan = self.plan_compose(project, request).await?;
        if !request.accept_risks(&plan) {
            return Ok(plan);
        }
        self.plan_compose(project, request).await
    }

    /// Starts an operation. If the same one is running, it returns that.
    pub async fn start_compose(
        &self,
        project: &str,
        request: &ComposeRequest,
    ) -> Result<ComposeOperation> {
        self.http.post_json(&path(&["compose", project, "operations"]), request).await
    }

    pub async fn compose_operation(
        &self,
        project: &str,
        id: &OperationId,
    ) -> Result<ComposeOperation> {
        self.http.get_json(&path(&["compose", project, "operations", id.as_str()])).await
    }

    /// Polls until the operation has more steps or another status than `known`. It outlasts an outage of the controller.
    pub async fn await_compose_progress(
        &self,
        known: &ComposeOperation,
    ) -> Result<ComposeOperation> {
        self.await_progress(known).await
    }

    /// Requests that an operation starts no further step, and does not wait for that.
    pub async fn cancel_compose(
        &self,
        project: &str,
        id: &OperationId,
    ) -> Result<ComposeOperation> {
        self.delete_json(&path(&["compose", project, "operations", id.as_str()])).await
    }

    /// The projects that the caller can see, sorted by name.
    pub async fn compose_projects(&self) -> Result<Vec<ComposeProject>> {
        self.http.get_json("/compose").await
    }

    pub async fn compose_project(&self, project: &str) -> Result<ComposeProject> {
        self.http.get_json(&path(&["compose", project])).await
    }

    /// The variables of the project's template, such as generated passwords. Empty without a template.
    pub async fn template_variables(&self, project: &str) -> Result<BTreeMap<String, String>> {
        self.http.get_json(&path(&["compose", project, "variables"])).await
    }

    /// The deleted projects that the caller can see, the latest first.
    pub async fn deleted_compose_projects(&self) -> Result<Vec<DeletedComposeProject>> {
        self.http.get_json("/deleted-projects").await
    }

    /// Creates a deleted project again, and returns the operation that starts its services.
    pub async fn restore_compose_project(&self, id: &OperationId) -> Result<ComposeOperation> {
        let path = path(&["deleted-projects", id.as_str(), "restore"]);
        self.http.call(Request::new(http::Method::POST, &path)).await
    }

    pub async fn compose_definition(&self, project: &str) -> Result<ComposeDefinition> {
        self.http.get_json(&path(&["compose", project, "definition"])).await
    }

    /// The first step of an import. Fill the project's apps, then call [`Self::start_compose_import`].
    pub async fn import_compose(
        &self,
        project: &str,
        request: &ComposeImport,
    ) -> Result<ComposeProject> {
        self.http.post_json(&path(&["compose", project, "import"]), request).await
    }

    pub async fn start_compose_import(
        &self,
        project: &str,
        request: &ComposeImportStart,
    ) -> Result<ComposeOperation> {
        self.http.post_json(&path(&["compose", project, "import", "start"]), request).await
    }

    /// The files and options of a revision, or else those of the latest `up` or rollback, even if it has failed.
    pub async fn compose_source(
        &self,
        project: &str,
        revision: Option<u32>,
    ) -> Result<ComposeSource> {
        let query = Vec::from_iter(revision.map(|number| ("revision", number.to_string())));
        self.http.get_json(&with_query(&path(&["compose", project, "source"]), &query)).await
    }

    /// Adds the managed databases that a template recommends to the source of a new project.
    pub async fn accept_template_offers(
        &self,
        project: &str,
        template: &Template,
        source: &mut ComposeSource,
    ) -> Result<()> {
        if template.managed.is_empty() {
            return Ok(());
        }
        let plan = self.plan_compose(project, &ComposeRequest::up(source.clone())).await?;
        if plan.is_new {
            let offered = plan.offers.into_iter().map(|offer| offer.service);
            source.managed.extend(offered.filter(|service| template.managed.contains(service)));
        }
        Ok(())
    }

    /// The templates of the catalog at this URL, without their files. The controller fetches them.
    pub async fn catalog(&self, url: &str) -> Result<Vec<Template>> {
        self.http.get_json(&with_query("/catalog", &[("url", url.to_owned())])).await
    }

    pub async fn catalog_template(&self, url: &str, name: &str) -> Result<Template> {
        self.http.get_json(&with_query(&path(&["catalog", name]), &[("url", url.to_owned())])).await
    }

    /// The built-in templates, sorted by name.
    pub async fn templates(&self) -> Result<Vec<Template>> {
        self.http.get_json("/templates").await
    }
}
