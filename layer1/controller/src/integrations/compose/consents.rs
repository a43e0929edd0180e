//! The consents that an operation needs. They belong to the services' apps. A new service has no app yet, so the
//! request can give them too, and the operation stores the lasting ones when it has created the apps.

use std::collections::BTreeSet;

use compose_plan::{Route, Service};
use controller_api::{ComposePlan, ComposeSource, ConsentRequired, Risk, UnsafeApp};
use kit_ids::GroupId;
use kit_pg::GenericClient;

use super::project::{self, Members};
use super::source::{self, message};
use crate::error::Result;
use crate::identity::audit;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::Target;
use crate::store::compose::operations::Order;
use crate::store::compose::sources::{self, LATEST};

/// Lists a consent that an app lacks.
pub(super) fn require(plan: &mut ComposePlan, app: &str, risk: Risk) -> ConsentRequired {
    let consent = ConsentRequired { app: app.to_owned(), risk, subject: String::new() };
    if !plan.consents.contains(&consent) {
        plan.consents.push(consent.clone());
    }
    consent
}

/// The internal services that get jobs.
fn internal(target: &Target) -> impl Iterator<Item = &String> {
    target.internal.iter().filter(|name| target.includes(name) && !target.is_images_only())
}

/// Refuses each service on internal networks without consent, because the firewall does not keep it from the internet.
pub(super) async fn require_internet_access(
    db: &impl GenericClient,
    members: &Members,
    order: &Order,
    plan: &mut ComposePlan,
) -> Result<()> {
    let risk = Risk::InternetAccess;
    for name in Vec::from_iter(internal(&order.target)) {
        let member = members.get(name);
        let app = match (member, order.target.desired.services.get(name)) {
            (Some(member), _) if store::consents::has(db, &member.id, risk, "").await? => continue,
            (Some(member), _) => &member.app.name,
            (None, Some(service)) => &service.app,
            (None, None) => continue,
        };
        let consent = require(plan, app, risk);
        if order.accepts_internet_access {
            continue;
        }

        let mut text = format!(
            "networks: all are internal, but its jobs could reach the internet. Give it a network that is not \
             internal, confirm that in a terminal, or pass --accept {risk}"
        );
        if member.is_some() {
            text = format!("{text}. {consent}");
        }
        plan.refusals.push(message(name, text));
    }
    Ok(())
}

/// Uses up the stored consents that the plan relies on. Returns whether they still exist.
pub(super) async fn take(
    change: &Change<'_>,
    members: &Members,
    order: &Order,
    plan: &ComposePlan,
) -> Result<bool> {
    let detaching = BTreeSet::from_iter(plan.detached.iter().map(|loss| loss.service.clone()));
    for name in detaching.intersection(&order.may_detach) {
        let Some(member) = members.get(name) else { return Ok(false) };
        if !store::consents::take(change, &member.id, Risk::DetachData, "").await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Records the consents that the request gives.
pub(super) fn audit(plan: &ComposePlan) {
    let given = plan.consents.iter().map(|consent| format!("{} {}", consent.risk, consent.app));
    audit::note("consents", Some(Vec::from_iter(given)).filter(|given| !given.is_empty()));
}

/// Stores the lasting consents that the order gives.
pub(crate) async fn store_given(
    change: &Change<'_>,
    members: &Members,
    order: &Order,
    author: &str,
) -> Result<()> {
    if !order.accepts_internet_access {
        return Ok(());
    }
    let risk = Risk::InternetAccess;
    for name in Vec::from_iter(internal(&order.target)) {
        if let Some(member) = members.get(name)
            && !store::consents::has(change.tx(), &member.id, risk, "").await?
        {
            store::consents::add(change, &member.id, risk, "", author).await?;
        }
    }
    Ok(())
}

/// The services on internal networks that have routes for their ports, or lack the consent. Revisions up to 0.6.0 do
/// not record networks, so this reads the project's latest files.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let mut found = Vec::new();
    for (group, name) in store::compose::projects(db).await? {
        let Some(source) = sources::find(db, &group, LATEST).await? else { continue };
        let Some(target) = target_with_internal_services(db, &group, &name, source).await? else {
            continue;
        };
        let members = project::members(db, &group).await?;
        let consenting = store::compose::consenting(db, &group, Risk::InternetAccess).await?;
        for service in &target.internal {
            let Some(member) = members.get(service) else { continue };
            let Some(deployed) = &member.state.deployed else { continue };
            let wanted = target.desired.services.get(service).map_or(0, |it| it.routes.len());
            let problem = if deployed.service.routes.len() > wanted {
                "has only internal networks, but its ports are public"
            } else if !consenting.contains(service) {
                "has only internal networks, but can reach the internet"
            } else {
                continue;
            };
            found.push(UnsafeApp {
                app: member.app.name.clone(),
                problem: format!("the service {service} {problem}"),
                fix: format!(
                    "run `flynn compose -p {name} up --accept internet-access`, which makes its ports private, or \
                     give it a network that is not internal"
                ),
            });
        }
    }
    Ok(found)
}

/// Brings a revision of 0.6.0 or earlier, which does not record networks, in line with its files: its internal services
/// lose the routes that the files do not request. If it has no files, the project's latest ones decide.
pub(super) async fn restrict_revision(
    db: &impl GenericClient,
    group: &GroupId,
    project: &str,
    number: u32,
    revision: &mut Target,
) -> Result<()> {
    if !revision.internal.is_empty() {
        return Ok(());
    }
    let mut source = sources::find(db, group, number).await?;
    if source.is_none() {
        source = sources::find(db, group, LATEST).await?;
    }
    let Some(source) = source else { return Ok(()) };
    let Some(planned) = target_with_internal_services(db, group, project, source).await? else {
        return Ok(());
    };

    for name in &planned.internal {
        let Some(service) = revision.desired.services.get_mut(name) else { continue };
        let wanted = planned.desired.services.get(name);
        service.routes.retain(|route| wanted.is_some_and(|wanted| requests(wanted, route)));
        revision.internal.insert(name.clone());
    }
    Ok(())
}

/// Whether a service of a stored target has a deployed route. Its default domain and public ports are not the real ones.
fn requests(service: &Service, deployed: &Route) -> bool {
    let default_domain = format!("{}.{}", service.app, source::PLACEHOLDER_DOMAIN);
    service.routes.iter().any(|wanted| match (wanted, deployed) {
        (Route::Http { domain, port, .. }, Route::Http { port: other, .. })
            if *domain == default_domain =>
        {
            port == other
        }
        (Route::Tcp { port, .. }, Route::Tcp { port: other, .. })
        | (Route::Udp { port, .. }, Route::Udp { port: other, .. }) => port == other,
        _ => wanted == deployed,
    })
}

async fn target_with_internal_services(
    db: &impl GenericClient,
    group: &GroupId,
    name: &str,
    source: ComposeSource,
) -> Result<Option<Target>> {
    const KEY: &[u8] = b"internal";
    // Few projects have the word, and planning is slow.
    if !source.files.values().any(|file| file.data.windows(KEY.len()).any(|word| word == KEY)) {
        return Ok(None);
    }
    let settings = store::compose::settings(db, group).await?.unwrap_or_default();
    let target = source::stored_target(name.to_owned(), source, settings).await?;
    Ok(target.filter(|target| !target.internal.is_empty()))
}
