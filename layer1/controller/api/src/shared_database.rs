//! The databases of apps that are still on an engine's shared server.

use kit_ids::ResourceId;

use crate::{App, DatabaseEngine, Resource};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedDatabase {
    /// The name of the app that has had it longest.
    pub app: String,
    /// The name of its provider.
    pub provider: &'static str,
    pub resource: ResourceId,
}

impl SharedDatabase {
    /// Those among `resources` that can be moved, ordered by app. The platform's own stay where they are.
    pub fn find(apps: &[App], resources: &[Resource]) -> Vec<Self> {
        let describe = |resource: &Resource| {
            let service = resource.database_service()?;
            let engine = DatabaseEngine::ALL.into_iter().find(|it| it.service == Some(service))?;
            let find = |id| apps.iter().find(|app| app.id.as_ref() == Some(id));
            let users = Vec::from_iter(resource.apps.iter().filter_map(find));
            let app = users.last().filter(|_| users.iter().all(|app| !app.is_system()))?;
            let (app, resource) = (app.name.clone(), resource.id.clone()?);
            Some(Self { app, provider: engine.provider, resource })
        };
        let mut found = Vec::from_iter(resources.iter().filter_map(describe));
        found.sort_by(|a, b| (&a.app, a.provider).cmp(&(&b.app, b.provider)));
        found
    }
}
