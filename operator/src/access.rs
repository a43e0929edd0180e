//! `restore-access`, and the way from a host to the controller that needs no cluster key: the component key, which is
//! read from the controller's jobs, sent directly to one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use controller_api::{
    Client, ClusterKeyRotation, GrantUpdate, IssuedInvitation, META_APP_NAME, NewInvitation,
    REASON_UNVERIFIED_USER, Role,
};
use host_api::ActiveJob;
use kit_http::ClientError;

use crate::hosts::Hosts;
use crate::{Target, hinted, stdout};

/// How long a host or discoverd may take to respond.
const TIMEOUT: Duration = Duration::from_secs(10);
const NO_CONTROLLER: &str = "no controller is running on the hosts that respond";
const RUN_DOCTOR: &str = "run `flynn-host doctor`";

/// What `bootstrap` and `install` print in place of a cluster key that no longer works.
pub const KEY_IS_RETIRED: &str = "The original cluster key was rotated or disabled. Clients keep their current \
     credentials; to get a new key, run `flynn-host restore-access`";

#[derive(Debug, Args)]
pub struct RestoreAccessArgs {
    /// Print a single-use link that makes this user a cluster admin with a new password. The cluster key is not changed.
    #[arg(long, value_name = "EMAIL")]
    admin: Option<String>,
    /// Retire the former cluster key immediately instead of after one hour.
    #[arg(long, conflicts_with = "admin")]
    now: bool,
}

/// The address of a running controller and the key for it.
#[expect(missing_debug_implementations, reason = "it holds secrets")]
pub struct DirectAccess {
    pub url: String,
    pub key: String,
    jobs: Vec<ActiveJob>,
}

impl DirectAccess {
    /// Needs discoverd and one controller job, but no database. Hosts that do not respond are skipped.
    pub async fn find(target: &Target) -> anyhow::Result<Self> {
        let hosts = Hosts::new(target).all().await?;
        let lists =
            hosts.iter().map(|host| tokio::time::timeout(TIMEOUT, host.client.active_jobs()));
        let lists = futures_util::future::join_all(lists).await;
        let jobs: Vec<_> =
            lists.into_iter().flatten().flatten().flat_map(BTreeMap::into_values).collect();
        let key =
            bootstrap::controller_key(&jobs).ok_or_else(|| hinted(NO_CONTROLLER, RUN_DOCTOR))?;
        let discoverd = discoverd_api::Client::from_env()?;
        let instances = tokio::time::timeout(TIMEOUT, discoverd.instances("controller")).await;
        let instances = instances.context("discoverd is not responding")?;
        for instance in instances.context("cannot list the controllers in discoverd")? {
            let url = format!("http://{}", instance.addr);
            let ping = tokio::time::timeout(TIMEOUT, Client::new(&url, "")?.ping()).await;
            if matches!(ping, Ok(Ok(()))) {
                return Ok(Self { url, key, jobs });
            }
        }
        Err(hinted(NO_CONTROLLER, RUN_DOCTOR))
    }

    /// A variable of the app's running jobs.
    fn variable(&self, app: &str, name: &str) -> anyhow::Result<&str> {
        let mut jobs =
            self.jobs.iter().filter(|active| active.job.meta(META_APP_NAME) == Some(app));
        let value = jobs.find_map(|active| active.job.config.env.get(name));
        let missing =
            || hinted(format!("no running job of {app} has the variable {name}"), RUN_DOCTOR);
        value.map(String::as_str).ok_or_else(missing)
    }

    /// The cluster's domain with its HTTPS port, unless that is 443, and the pin of its certificate.
    fn domain_and_pin(&self) -> anyhow::Result<(String, String)> {
        let domain = self.variable("controller", "DEFAULT_ROUTE_DOMAIN")?;
        let domain = match self.variable("router", "DEFAULT_HTTPS_PORT") {
            Ok("443") | Err(_) => domain.to_owned(),
            Ok(port) => format!("{domain}:{port}"),
        };
        let (chain, key) =
            (self.variable("router", "TLSCERT")?, self.variable("router", "TLSKEY")?);
        let identity = kit_tls::Identity::from_pem(chain, key);
        Ok((domain, identity.context("cannot read the cluster's certificate")?.pin().to_string()))
    }
}

pub(crate) async fn restore(args: RestoreAccessArgs, target: &Target) -> anyhow::Result<()> {
    let access = DirectAccess::find(target).await?;
    // Before anything changes, because a new key is shown only once.
    let (domain, pin) = access.domain_and_pin()?;
    let client = Client::new(&access.url, &access.key)?;
    if let Some(email) = args.admin {
        let IssuedInvitation { code, url, .. } = admin_link(&client, &email).await?;
        let dashboard = format!("https://dashboard.{domain}/invite#{code}");
        let link = url.filter(|url| *url == dashboard);
        let link = link.unwrap_or_else(|| format!("https://controller.{domain}/invite#{code}"));
        let pin = pin.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
        stdout(&format!(
            "To log in as {email}, open the link in a browser, or run this command. The link works once:\n\
             flynn login '{link}&pin={pin}'\n"
        ));
        return Ok(());
    }
    let (message, key) = cluster_key(&access, &client, args.now).await?;
    stdout(&format!(
        "{message} Use it with:\nflynn cluster add -f -p {pin} default {domain} {key}\n"
    ));
    Ok(())
}

/// A cluster key that works, and a sentence about it.
async fn cluster_key(
    access: &DirectAccess,
    client: &Client,
    now: bool,
) -> anyhow::Result<(String, String)> {
    let rotation = ClusterKeyRotation { grace_seconds: now.then_some(0) };
    let issued = match client.cluster_key().await {
        Ok(status) if status.enabled => client.rotate_cluster_key(&rotation).await,
        Ok(_) => client.enable_cluster_key().await,
        Err(error) => Err(error),
    };
    let error = match issued {
        Ok(issued) => {
            let former = match issued.grace_ends_at {
                Some(at) => format!("Former keys work until {}.", at.0.format("%F %T UTC")),
                None => "Former keys no longer work.".to_owned(),
            };
            return Ok((format!("{former} This is the new cluster key."), issued.key));
        }
        Err(error) => error,
    };
    // Until an update has completed, the key cannot be rotated and is still the one in AUTH_KEY.
    if error.is_conflict() {
        let key = access.variable("controller", "AUTH_KEY")?.split(',').next().unwrap_or_default();
        if Client::new(&access.url, key.trim())?.providers().await.is_ok() {
            let message = "The cluster key was not rotated: run `flynn-host update` first. This is the current key.";
            return Ok((message.to_owned(), key.trim().to_owned()));
        }
    }
    Err(explain(error, "cannot issue a cluster key"))
}

/// Invites a new user as a cluster admin, or makes an existing one a cluster admin and resets the password.
async fn admin_link(client: &Client, email: &str) -> anyhow::Result<IssuedInvitation> {
    let role = Role::ClusterAdmin;
    let link = async {
        match client.user(email).await {
            Ok(_) => {
                client.add_cluster_admin(email, &GrantUpdate { role, confirm: false }).await?;
                client.reset_user(email).await
            }
            Err(error) if error.is_not_found() => {
                let email = email.to_owned();
                let invitation =
                    NewInvitation { email, team: None, app: None, role, expires_in: None };
                client.create_invitation(&invitation).await
            }
            Err(error) => Err(error),
        }
    };
    link.await.map_err(|error| explain(error, &format!("cannot make {email} a cluster admin")))
}

fn explain(error: ClientError, action: &str) -> anyhow::Error {
    let hint = if error.is_retryable() {
        "if the database is down, check it with `flynn-host cli pg status`"
    } else if error.api().and_then(kit_http::ApiError::reason) == Some(REASON_UNVERIFIED_USER) {
        "choose another address, or delete the account with `flynn-host cli user remove EMAIL`"
    } else {
        "`flynn-host cli COMMAND` runs any flynn command as a cluster admin"
    };
    hinted(anyhow::Error::new(error).context(action.to_owned()), hint)
}
