//! Polls the running server, reports its status, and carries out the decisions of `replica_set`.

use std::time::{Duration, Instant};

use appliance_api::driver::{ClusterState, DatabaseStatus, PeerStatus, Status};
use discoverd_api::ServiceMeta;
use serde_json::json;

use super::replica_set::{self, Founding, Membership, Set};
use super::{META_DISK, META_INITIALIZED, META_NAME, Member, Registry, guard, meta, name_service};
use crate::extjson::items;
use crate::packages::available_update;
use crate::users::ADMIN;
use crate::wire::{self, Connection, code};

const INTERVAL: Duration = Duration::from_millis(300);
/// The time limit for a change in discoverd or of the set's members, which must not delay the status for long.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new set waits for its other members before it lets the provider in.
const FORMING_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the server may miss itself in its configuration before it is restarted to resolve the names again.
const REMOVED_TIMEOUT: Duration = Duration::from_secs(45);

/// Why the server must be restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Restart {
    #[error("the server is not a member of the replica set")]
    Removed,
    /// Its data is older than every entry in the oplog of a running primary, so it holds nothing that others lack.
    #[error("the server was too far behind to catch up, and copies the data again")]
    TooStale,
}

/// What the server knows about its replica set.
enum View {
    Empty,
    /// It has a configuration that does not include it.
    Removed,
    Member(Set),
}

struct Control<'a> {
    member: &'a Member,
    started: Instant,
    removed_since: Option<Instant>,
    too_stale: bool,
    has_admin: bool,
}

/// Returns only if the server must be restarted.
pub(super) async fn run(member: &Member) -> Restart {
    let mut control = Control {
        member,
        started: Instant::now(),
        removed_since: None,
        too_stale: false,
        has_admin: false,
    };
    let (mut connection, mut last_error) = (None, String::new());
    loop {
        if let Err(error) = control.step(&mut connection).await {
            let error = format!("{error:#}");
            if error != last_error {
                tracing::info!(%error, "cannot manage the replica set, retrying");
            }
            (connection, last_error) = (None, error);
        }
        if control.removed_since.is_some_and(|since| since.elapsed() > REMOVED_TIMEOUT) {
            return Restart::Removed;
        }
        if control.too_stale {
            return Restart::TooStale;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Control<'_> {
    async fn step(&mut self, slot: &mut Option<Connection>) -> anyhow::Result<()> {
        let member = self.member;
        let (connection, view) = observe(member, slot).await.inspect_err(|_| {
            let problem = member.status.borrow().peer.problem.clone();
            member.report_not_running(problem);
        })?;
        let since = self.removed_since.unwrap_or_else(Instant::now);
        self.removed_since = matches!(view, View::Removed).then_some(since);
        self.too_stale =
            matches!(&view, View::Member(set) if set.too_stale && set.primary().is_some());
        let registry = member.registry.borrow().clone();
        self.report(&view, &registry);
        match view {
            _ if !registry.is_complete => Ok(()),
            View::Empty => self.found(connection, &registry).await,
            View::Member(set) if set.seat(member.name()).is_some_and(|seat| seat.is_primary()) => {
                self.publish(&set, &registry).await?;
                change_members(member, connection, &set, &registry).await?;
                self.create_admin(connection, &set, &registry).await
            }
            View::Member(_) | View::Removed => Ok(()),
        }
    }

    fn report(&self, view: &View, registry: &Registry) {
        let (member, nothing) = (self.member, Set::default());
        let mut metadata = member.instance.meta.clone();
        metadata.insert(META_INITIALIZED.to_owned(), (!matches!(view, View::Empty)).to_string());
        metadata.extend(
            guard::disk_label(&member.config.volume).map(|label| (META_DISK.to_owned(), label)),
        );
        member.heartbeat.set_meta(metadata);

        let set = if let View::Member(set) = view { set } else { &nothing };
        let seat = set.seat(member.name());
        let mut sync = registry.state.iter().filter_map(|state| state.sync.as_ref());
        let is_sync = sync.any(|sync| meta(sync, META_NAME) == member.name());
        let role = match seat {
            None => "unassigned",
            Some(seat) if seat.is_primary() => "primary",
            Some(_) if is_sync => "sync",
            Some(_) => "async",
        };
        let waiting = match seat {
            None => Some("is waiting for the primary to add it to the replica set".to_owned()),
            Some(seat) if !seat.has_data() => Some(format!("is catching up ({})", seat.state)),
            Some(_) if set.primary().is_none() => {
                Some("is waiting for a majority of the members to elect a primary".to_owned())
            }
            Some(seat) if !seat.is_primary() && !set.all_copies_vote() => {
                Some("is waiting for new members to get their votes".to_owned())
            }
            Some(_) => None,
        };
        let position = seat.filter(|seat| seat.has_data()).map(|seat| seat.position);
        let version = member.version.get();
        member.status.send_replace(Status {
            peer: PeerStatus {
                id: member.id().to_owned(),
                role: role.to_owned(),
                problem: None,
                waiting,
                state: registry.state.clone(),
                peers: registry.is_complete.then(|| registry.instances.clone()),
            },
            database: DatabaseStatus {
                running: true,
                xlog: position.map(|position| position.to_string()).unwrap_or_default(),
                position,
                position_unit: "seconds".to_owned(),
                caught_up: set.is_caught_up(member.name()) && set.all_copies_vote(),
                has_data: Some(
                    !matches!(view, View::Empty)
                        && seat.is_none_or(|seat| seat.state != "STARTUP2"),
                ),
                version: version.map(ToString::to_string).unwrap_or_default(),
                newer_version: version
                    .and_then(available_update)
                    .map(|it| it.to_string())
                    .unwrap_or_default(),
                settings: appliance_api::settings::Values::new(),
                oom_kill_age: None,
                user_exists: position.is_some(),
                read_write: role == "primary",
                ..DatabaseStatus::default()
            },
        });
    }

    async fn found(&self, connection: &mut Connection, registry: &Registry) -> anyhow::Result<()> {
        let member = self.member;
        match replica_set::founding(member.id(), registry.state.as_ref(), &registry.instances) {
            Founding::Claim => {
                let primary = Some(member.instance.clone());
                let claim = ClusterState { generation: 1, primary, ..ClusterState::default() };
                self.write(ServiceMeta::create(&claim)?).await
            }
            Founding::Initiate => Ok(initiate(member, connection).await?),
            Founding::Wait => Ok(()),
        }
    }

    async fn publish(&self, set: &Set, registry: &Registry) -> anyhow::Result<()> {
        let (me, stored) = (&self.member.instance, registry.state.as_ref());
        let now = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
        match replica_set::cluster_state(set, me, stored, &registry.instances, &now) {
            Some(state) if Some(&state) != stored => {
                self.write(ServiceMeta::replace(registry.index, &state)?.with_leader(me.id.clone()))
                    .await
            }
            _ => Ok(()),
        }
    }

    async fn write(&self, meta: ServiceMeta) -> anyhow::Result<()> {
        let written = self.member.discoverd.set_meta(&self.member.config.service, &meta);
        tokio::time::timeout(CHANGE_TIMEOUT, written).await??;
        Ok(())
    }

    /// The provider can log in only from then on, so that an app's first write already has all its copies.
    async fn create_admin(
        &mut self,
        connection: &mut Connection,
        set: &Set,
        registry: &Registry,
    ) -> anyhow::Result<()> {
        let is_forming =
            !set.is_complete(&registry.instances) && self.started.elapsed() < FORMING_TIMEOUT;
        if self.has_admin || is_forming {
            return Ok(());
        }
        if items(&connection.admin(json!({"usersInfo": ADMIN})).await?["users"]).is_empty() {
            let password = &self.member.config.password.0;
            connection
                .admin(json!({"createUser": ADMIN, "pwd": password, "roles": ["root"]}))
                .await?;
        }
        self.has_admin = true;
        Ok(())
    }
}

async fn observe<'a>(
    member: &Member,
    slot: &'a mut Option<Connection>,
) -> Result<(&'a mut Connection, View), wire::Error> {
    let connection = match slot.take() {
        Some(connection) => slot.insert(connection),
        None => slot.insert(member.connect_local().await?),
    };
    let view = match connection.admin(json!({"replSetGetStatus": 1})).await {
        Ok(status) => View::Member(Set::parse(&status)),
        Err(error) if error.code() == Some(code::NOT_YET_INITIALIZED) => View::Empty,
        Err(error) if error.code() == Some(code::INVALID_REPLICA_SET_CONFIG) => View::Removed,
        Err(error) => return Err(error),
    };
    Ok((connection, view))
}

pub(super) async fn initiate(
    member: &Member,
    connection: &mut Connection,
) -> Result<(), wire::Error> {
    tracing::info!("initiating the replica set");
    connection
        .admin(json!({"replSetInitiate": replica_set::first_config(member.name())}))
        .await
        .map(drop)
}

async fn change_members(
    member: &Member,
    connection: &mut Connection,
    set: &Set,
    registry: &Registry,
) -> anyhow::Result<()> {
    let Some(change) = replica_set::next_change(set, &registry.instances) else { return Ok(()) };
    let (add, remove) = match &change {
        Membership::Add(name) => (Some(name.as_str()), None),
        Membership::Remove(name) => (None, Some(name.as_str())),
    };
    let current = connection.admin(json!({"replSetGetConfig": 1})).await?;
    let config = replica_set::next_config(&current["config"], |name| Some(name) != remove, add);
    let limit = CHANGE_TIMEOUT.as_secs() * 1000;
    connection.admin(json!({"replSetReconfig": config, "maxTimeMS": limit})).await?;
    tracing::info!(?change, "changed the members of the replica set");
    if let Some(service) = remove.and_then(name_service) {
        tokio::time::timeout(CHANGE_TIMEOUT, member.discoverd.remove_service(service)).await??;
    }
    Ok(())
}
