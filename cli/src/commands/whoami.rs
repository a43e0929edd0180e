//! `flynn whoami`: the identity and roles of the current credential.

use controller_api::Role;
use kit_terminal::Table;

use crate::account::{describe_grant, role_on};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::rc::RcError;
use crate::render::time;

/// Show who you are logged in as, and your roles
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller().map_err(|error| {
        let has_no_cluster = matches!(error, Error::Rc(RcError::Empty));
        if has_no_cluster {
            error.hint("run `flynn login DOMAIN`, or `flynn login 'LINK'`")
        } else {
            error
        }
    })?;
    let caller = controller.whoami().await?;
    if args.json {
        return context.json(&caller);
    }
    let token = caller.token.as_ref();
    let limit = token.and_then(|it| Some(role_on(it.role?, it.team.as_deref(), it.app.as_deref())));
    let (roles, limit) = match &caller.user {
        // A limited token does not see its owner's roles outside its scope.
        Some(user) if user.grants.is_empty() => (limit.is_none().then(|| "none".to_owned()), limit),
        Some(user) => {
            (Some(user.grants.iter().map(describe_grant).collect::<Vec<_>>().join(", ")), limit)
        }
        None => (limit.or_else(|| Some(Role::ClusterAdmin.to_string())), None),
    };
    let recovery_codes = caller.user.as_ref().and_then(|user| user.recovery_codes);
    let mut table = Table::new();
    for (label, value) in [
        ("Roles:", roles),
        ("Limited to:", limit),
        ("Expires:", token.and_then(|token| token.expires_at).map(time)),
        ("Recovery codes:", recovery_codes.map(|count| format!("{count} left"))),
    ] {
        if let Some(value) = value {
            table.row([label.to_owned(), value]);
        }
    }
    context.print(&format!("{}\n{}", caller.name, table.render()))
}
