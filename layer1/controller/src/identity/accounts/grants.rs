//! Gives users roles on teams, apps and the cluster, and removes them.

use access::{Role, Scope};
use axum::extract::Path;
use controller_api::{
    AppAccess, Credential, Grant, GrantUpdate, REASON_UNVERIFIED_USER, RemovedRole,
};
use kit_http::{ApiError, Json};
use kit_pg::GenericClient;

use super::{begin, input, not_found, own_user, require_unlimited, scope, users};
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::identity::{audit, cluster_key};
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::grants::Filter;
use crate::store::users::Account;

/// The team or the app that a path names. With neither, it is the cluster.
type Target<'a> = (Option<&'a str>, Option<&'a str>);

/// `GET /apps/A/access`
pub(crate) async fn list_of_app(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<AppAccess>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let mut grants = Vec::new();
    let mut tokens = store::tokens::reaching(&client, &app).await?;
    if app.is_system() {
        tokens.retain(|token| token.role == Some(Role::ClusterAdmin));
    } else {
        for scope in [Scope::App(store::apps::id(&app)?), Scope::Team(app.team_name().to_owned())] {
            grants.extend(store::grants::of_scope(&client, &scope).await?);
        }
    }
    grants.extend(store::grants::of_scope(&client, &Scope::Cluster).await?);
    Ok(Json(AppAccess { grants, tokens }))
}

/// `PUT /apps/A/access/U`
pub(crate) async fn put_on_app(
    controller: Controller,
    caller: Caller,
    Path((app, user)): Path<(String, String)>,
    JsonBody(update): JsonBody<GrantUpdate>,
) -> Result<Json<Grant>> {
    put(&controller, &caller, (None, Some(&app)), &user, update).await
}

/// `DELETE /apps/A/access/U`
pub(crate) async fn delete_on_app(
    controller: Controller,
    caller: Caller,
    Path((app, user)): Path<(String, String)>,
) -> Result<Json<RemovedRole>> {
    delete(&controller, &caller, (None, Some(&app)), &user).await
}

/// `PUT /teams/T/members/U`
pub(crate) async fn put_on_team(
    controller: Controller,
    caller: Caller,
    Path((team, user)): Path<(String, String)>,
    JsonBody(update): JsonBody<GrantUpdate>,
) -> Result<Json<Grant>> {
    put(&controller, &caller, (Some(&team), None), &user, update).await
}

/// `DELETE /teams/T/members/U`
pub(crate) async fn delete_on_team(
    controller: Controller,
    caller: Caller,
    Path((team, user)): Path<(String, String)>,
) -> Result<Json<RemovedRole>> {
    delete(&controller, &caller, (Some(&team), None), &user).await
}

/// `GET /cluster-admins`
pub(crate) async fn list_of_cluster(controller: Controller) -> Result<Json<Vec<Grant>>> {
    store::grants::of_scope(&controller.client().await?, &Scope::Cluster).await.map(Json)
}

/// `PUT /cluster-admins/U`
pub(crate) async fn put_on_cluster(
    controller: Controller,
    caller: Caller,
    Path(user): Path<String>,
    JsonBody(update): JsonBody<GrantUpdate>,
) -> Result<Json<Grant>> {
    put(&controller, &caller, (None, None), &user, update).await
}

/// `DELETE /cluster-admins/U`
pub(crate) async fn delete_on_cluster(
    controller: Controller,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<RemovedRole>> {
    delete(&controller, &caller, (None, None), &user).await
}

async fn put(
    controller: &Controller,
    caller: &Caller,
    target: Target<'_>,
    user: &str,
    GrantUpdate { role, confirm }: GrantUpdate,
) -> Result<Json<Grant>> {
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(caller)).await?;
    let scope = scope::resolve(change.tx(), caller, target, Role::Admin).await?;
    require_unlimited(caller, "grant roles")?;
    scope::check_role(scope == Scope::Cluster, role)?;
    let account = users::find(change.tx(), caller, user).await?;
    audit::note("user", &account.email);
    audit::note("role", role);
    match store::grants::role(change.tx(), &account.id, &scope).await? {
        None if !confirm => require_known(caller, &account)?,
        // An invitation that the user still holds would restore the higher role.
        Some(old) if old > role => {
            store::invitations::delete_for_scope(&change, &account.email, &scope).await?;
        }
        None | Some(_) => {}
    }
    let grant = store::grants::set(&change, &account.id, &scope, role).await?;
    change.commit().await?;
    Ok(Json(grant))
}

/// Fails unless the caller has a reason to believe that the account belongs to the owner of its address.
fn require_known(caller: &Caller, account: &Account) -> Result<()> {
    let Account { id, email, origin, .. } = account;
    let is_own = |id: &String| own_user(caller) == Some(id);
    if origin.is_verified || is_own(id) || origin.inviter_id.as_ref().is_some_and(is_own) {
        return Ok(());
    }
    let text = format!(
        "the address {email} is not verified: {} issued the link that created this account, and could have \
         used it. Check that the person has access to the account and confirm, or send them an invitation",
        origin.invited_by
    );
    Err(ApiError::conflict(text).with_reason(REASON_UNVERIFIED_USER).into())
}

async fn delete(
    controller: &Controller,
    caller: &Caller,
    target: Target<'_>,
    user: &str,
) -> Result<Json<RemovedRole>> {
    let mut client = controller.client().await?;
    let change = begin(&mut client, Some(caller)).await?;
    let scope = scope::resolve(change.tx(), caller, target, Role::Admin).await?;
    // An invited person may have no account yet, or none that the caller sees.
    let was_invited = match input::email(user).ok() {
        Some(email) => store::invitations::withdraw(&change, &email, &scope).await?,
        None => false,
    };
    let visible = scope::visible_grants(change.tx(), caller).await?;
    let account = match store::users::find(change.tx(), &visible, user).await? {
        Some(account) => account,
        None if was_invited => return commit_withdrawal(change, user).await,
        None => return Err(not_found("user", user)),
    };
    audit::note("user", &account.email);
    let role = store::grants::role(change.tx(), &account.id, &scope).await?;
    let apps = match &scope {
        Scope::Team(team) => store::grants::leave_team(&change, &account.id, team).await?,
        Scope::Cluster | Scope::App(_) => Vec::new(),
    };
    if role.is_none() && apps.is_empty() {
        if was_invited {
            return commit_withdrawal(change, user).await;
        }
        let what = match &scope {
            Scope::Cluster => "is not a cluster admin",
            Scope::Team(_) => "is not a member of this team",
            Scope::App(_) => "has no role on the app itself, but may have one through its team",
        };
        let error = ApiError::object_not_found(format!("{} {what}", account.email));
        return Err(error.with_missing_kind("grant").into());
    }
    audit::note("role", role);
    audit::note("apps", Some(&apps).filter(|apps| !apps.is_empty()));
    if scope == Scope::Cluster {
        require_other_cluster_admin(controller, &change, &account).await?;
    }
    store::invitations::delete_for_scope(&change, &account.email, &scope).await?;
    store::grants::delete(&change, &account.id, &scope).await?;
    let warnings = returning_roles(change.tx(), &account, &scope).await?;
    let credentials = credentials_without_access(change.tx(), &account.id, &scope).await?;
    change.commit().await?;
    Ok(Json(RemovedRole { warnings, apps, credentials }))
}

/// Finishes the removal of a person who had only invitations.
async fn commit_withdrawal(change: Change<'_>, email: &str) -> Result<Json<RemovedRole>> {
    audit::note("user", email.to_ascii_lowercase());
    change.commit().await?;
    Ok(Json(RemovedRole { warnings: Vec::new(), apps: Vec::new(), credentials: Vec::new() }))
}

/// The user's credentials for automation that covered the team or app, unless another role still gives them access.
async fn credentials_without_access(
    db: &impl GenericClient,
    user: &str,
    scope: &Scope,
) -> Result<Vec<Credential>> {
    let (apps, mut teams): (Vec<_>, Vec<_>) =
        store::grants::apps_in(db, scope).await?.into_iter().unzip();
    match scope {
        Scope::Cluster => return Ok(Vec::new()),
        Scope::Team(team) => teams = vec![team.clone()],
        Scope::App(_) => {}
    }
    let keeps_access =
        store::grants::of_user(db, user).await?.iter().any(|grant| match &grant.scope {
            Scope::Cluster => true,
            Scope::Team(team) => teams.contains(team),
            Scope::App(_) => false,
        });
    if keeps_access {
        return Ok(Vec::new());
    }

    let filter = Filter { user: Some(user.to_owned()), ..Filter::default() };
    let now = chrono::Utc::now();
    let mut tokens = store::tokens::list(db, &filter, None, None).await?;
    tokens.retain(|token| {
        !token.session
            && token.expires_at.is_none_or(|expiry| expiry.0 > now)
            && token.team.as_ref().is_none_or(|team| teams.contains(team))
    });
    let mut found = Vec::from_iter(tokens.into_iter().map(|token| Credential {
        kind: store::credentials::TOKEN.name.to_owned(),
        name: token.name,
        app: token.app,
        created_at: token.created_at,
        last_used_at: token.last_used_at,
    }));
    let others = store::credentials::list(db, user).await?;
    found.extend(others.into_iter().filter(|credential| credential.app.is_some()));
    found.retain(|credential| credential.app.as_ref().is_none_or(|app| apps.contains(app)));
    Ok(found)
}

/// A sentence for each of the user's groups that is mapped to a role on the scope.
async fn returning_roles(
    db: &impl GenericClient,
    account: &Account,
    scope: &Scope,
) -> Result<Vec<String>> {
    let team = match scope {
        Scope::Cluster => None,
        Scope::Team(team) => Some(team),
        Scope::App(_) => return Ok(Vec::new()),
    };
    let Some(settings) = store::sso::settings(db).await? else { return Ok(Vec::new()) };
    let groups = store::sso::groups_of(db, &account.id, &settings.issuer).await?;
    let mappings = settings.mappings.iter();
    let mappings = mappings.filter(|it| it.team.as_ref() == team && groups.contains(&it.group));
    let warnings = mappings.map(|it| {
        format!(
            "{} gets the role {} back at the next login, through the group {:?}: remove the user from that group at \
             the identity provider",
            account.email, it.role, it.group
        )
    });
    Ok(warnings.collect())
}

/// Fails if nobody could administer the cluster without this cluster admin.
pub(super) async fn require_other_cluster_admin(
    controller: &Controller,
    change: &Change<'_>,
    admin: &Account,
) -> Result<()> {
    if store::grants::count_cluster_admins(change.tx()).await? > 1
        || !cluster_key::is_off(controller, change.tx()).await?
    {
        return Ok(());
    }
    let text = format!(
        "{} is the last cluster admin, and the cluster key is disabled: add another cluster admin first",
        admin.email
    );
    Err(ApiError::conflict(text).into())
}
