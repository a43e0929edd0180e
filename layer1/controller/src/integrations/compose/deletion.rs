//! What is deleted with a service, and who may delete it.

use controller_api::{ComposeServiceKind, Role};
use kit_pg::GenericClient;

use super::project::{Member, Members};
use crate::apps::volumes::sharing;
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::store;
use crate::store::compose::operations::Order;

/// The volumes of the service's app, and the databases that no app outside the project uses.
pub(super) async fn data(db: &impl GenericClient, member: &Member) -> Result<Vec<String>> {
    let mut data = Vec::new();
    for volume in store::volumes::persistent(db, Some(&member.id)).await? {
        let name = if volume.name.is_empty() { volume.path } else { volume.name };
        data.push(format!("volume {name}"));
    }
    let own = member.database.as_ref().map(|it| &it.id);
    for resource in store::resources::of_app(db, &member.id).await? {
        // After a fork, the database's service also has the former one.
        let is_database = member.state.kind == ComposeServiceKind::Database;
        if resource.apps.len() == 1 || own == Some(&resource.id) || is_database {
            let provider = resource.provider.as_ref().map_or("", |id| id.as_str());
            let engine = store::providers::find(db, provider).await?.name;
            data.push(match &resource.id {
                Some(id) if is_database && own != Some(&resource.id) => {
                    format!("{engine} database {id} (replaced)")
                }
                Some(_) | None => format!("{engine} database"),
            });
        }
    }
    data.sort();
    Ok(data)
}

pub(crate) async fn check(
    db: &impl GenericClient,
    caller: &Caller,
    members: &Members,
    order: &Order,
    member: &Member,
) -> Result<()> {
    caller.require(&member.app, Role::Admin).map_err(|error| error.within("cannot delete it"))?;
    let deleted = order.delete.iter().filter_map(|name| Some(members.get(name)?.id.clone()));
    sharing::check_deletion(db, &member.app, &Vec::from_iter(deleted)).await
}
