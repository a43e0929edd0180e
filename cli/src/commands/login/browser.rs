//! A login that the user approves in the dashboard, on this machine or any other.

use std::time::Duration;

use controller_api::{IssuedToken, LoginRedemption};

use crate::browser::print_and_open;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(600);
/// An unreachable cluster must not delay the prompt for long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the cluster refuses passwords. False if it is unreachable: the login then reports that.
pub(super) async fn is_required(controller: &Controller) -> bool {
    let methods = tokio::time::timeout(PROBE_TIMEOUT, controller.login_methods()).await;
    matches!(methods, Ok(Ok(methods)) if methods.sso_required)
}

pub(super) async fn log_in(
    controller: &Controller,
    context: &mut Context<'_>,
) -> Result<IssuedToken> {
    let request = controller.create_login_request().await?;
    context.stderr(format!(
        "Open this URL in any browser, and approve the login if the page shows the code {}:",
        request.code
    ))?;
    print_and_open(&request.url, context).await?;
    let redemption = LoginRedemption { secret: request.secret, name: super::session_name() };
    let approval = async {
        loop {
            match controller.redeem_login_request(&redemption).await {
                Ok(Some(session)) => return Ok(session),
                Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) => return Err(Error::from(error)),
            }
        }
    };
    tokio::time::timeout(APPROVAL_TIMEOUT, approval).await.map_err(|_| {
        let minutes = APPROVAL_TIMEOUT.as_secs() / 60;
        Error::msg(format!("the login was not approved within {minutes} minutes"))
            .hint("run the command again")
    })?
}
