//! `flynn key`: the public keys with which you push over SSH.

use controller_api::{SshKey, SshServer};

use crate::arguments::options::WithJson;
use crate::context::Context;
use crate::deploy::build::failed;
use crate::error::{Error, Result};
use crate::render::age;

/// The files in `~/.ssh` of which `flynn key add` takes the first that exists.
const DEFAULT_FILES: [&str; 3] = ["id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub"];

pub(crate) type Args = WithJson<Action>;

/// Manage your SSH keys for git push
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// List your keys. Cluster admins see those of all users
    List,
    /// Add a public key. Requires a login within the last hour
    Add {
        /// The public key's file, or - for stdin [default: ~/.ssh/id_ed25519.pub, id_ecdsa.pub or id_rsa.pub]
        file: Option<String>,
    },
    /// Remove a key, and stop the pushes that use it
    Remove {
        /// Its ID, fingerprint or comment
        key: String,
    },
    /// Print the server's host key as a line for ~/.ssh/known_hosts, and its fingerprint
    Host,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    match args.action.unwrap_or(Action::List) {
        Action::List => {
            let keys = controller.ssh_keys().await.map_err(failed)?;
            let header = ["FINGERPRINT", "COMMENT", "USER", "CREATED", "LAST USED"];
            context.list(args.json, keys, header, |key| {
                let used = key.last_used_at.map_or_else(|| "never".to_owned(), age);
                [key.fingerprint, key.comment, key.user, age(key.created_at), used]
            })
        }
        Action::Add { file } => {
            let file = file.map_or_else(|| default_file(context), Ok)?;
            let text = context.read_text(&file)?;
            require_public(&file, &text)?;
            let key = controller.add_ssh_key(&text).await.map_err(failed)?;
            if args.json {
                return context.json(&key);
            }
            context.stderr(format!("Added the key {}.", key.fingerprint))?;
            let SshServer { url, fingerprint, .. } =
                controller.ssh_server().await.map_err(failed)?;
            let Some(url) = url else { return context.stderr(NO_ROUTE) };
            context
                .stderr(format!("Push to {url}/APP.git. The server's host key is {fingerprint}."))
        }
        Action::Remove { key } => {
            let keys = controller.ssh_keys().await.map_err(failed)?;
            let key = controller.remove_ssh_key(&select(&keys, &key)?.id).await.map_err(failed)?;
            let text = format!("Removed the key {} of {}.", key.fingerprint, key.user);
            context.report(args.json, &key, &text)
        }
        Action::Host => {
            let server = controller.ssh_server().await.map_err(failed)?;
            if args.json { context.json(&server) } else { print_host(&server, context) }
        }
    }
}

const NO_ROUTE: &str = "git over SSH has no route. A cluster admin can add one with \
    `flynn -a gitreceive route add tcp -s gitreceive-ssh -p 2222`.";

/// Only text that is known not to be a secret is sent.
pub fn require_public(file: &str, text: &str) -> Result<()> {
    let private = || Error::msg(format!("{file} is a private key, which was not sent"));
    if text.contains("PuTTY-User-Key-File") {
        return Err(private().hint("`puttygen -L FILE` prints its public key"));
    }
    if text.contains("PRIVATE KEY") {
        return Err(private().hint("use the file that ends with .pub"));
    }
    // An encoded public key begins with the length of its algorithm's name.
    let has_key = |line: &str| line.split_whitespace().skip(1).any(|word| word.starts_with("AAAA"));
    let mut lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
    if text.contains("---- BEGIN SSH2 PUBLIC KEY") || lines.all(has_key) {
        return Ok(());
    }
    Err(Error::msg(format!("{file} is not a public key, and was not sent"))
        .hint("use the file that ends with .pub; it has one line, such as ssh-ed25519 AAAA…"))
}

fn default_file(context: &Context<'_>) -> Result<String> {
    let home = context.environment.home.iter();
    let mut files = home.flat_map(|home| DEFAULT_FILES.map(|name| home.join(".ssh").join(name)));
    let file = files.find(|file| file.is_file()).ok_or_else(|| {
        Error::msg("there is no public key in ~/.ssh")
            .hint("create one with `ssh-keygen -t ed25519`, or name its file")
    })?;
    Ok(file.to_string_lossy().into_owned())
}

fn select<'a>(keys: &'a [SshKey], name: &str) -> Result<&'a SshKey> {
    let is_named = |key: &&SshKey| {
        !name.is_empty() && [&key.id, &key.fingerprint, &key.comment].iter().any(|it| *it == name)
    };
    let hint = "use a fingerprint that `flynn key` lists";
    match keys.iter().filter(is_named).collect::<Vec<_>>()[..] {
        [key] => Ok(key),
        [] => Err(Error::msg(format!("there is no key {name:?}")).hint(hint)),
        _ => Err(Error::msg(format!("several keys have the comment {name:?}")).hint(hint)),
    }
}

fn print_host(server: &SshServer, context: &mut Context<'_>) -> Result<()> {
    let address = server.url.as_ref().and_then(|url| url.split_once('@')?.1.rsplit_once(':'));
    match address {
        None => return Err(Error::msg(NO_ROUTE)),
        Some((host, "22")) => context.stdout(format!("{host} {}", server.public_key))?,
        Some((host, port)) => context.stdout(format!("[{host}]:{port} {}", server.public_key))?,
    }
    context.stderr(format!("Fingerprint: {}", server.fingerprint))
}
