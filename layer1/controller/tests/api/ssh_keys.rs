//! The SSH keys of users, and their exchange for tokens. The keys are those of OpenSSH's `ssh-keygen`.

use std::path::Path;

use controller_api::{Action, AuthorizeRequest, Denial, Requester, SshLogin};

use crate::support::Server;
use crate::users::On;

fn keygen(args: &[&str], file: &Path) -> String {
    let done = std::process::Command::new("ssh-keygen").args(args).arg("-f").arg(file).output();
    let done = done.unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).unwrap()
}

/// The private key, the public key and its fingerprint.
fn generate(kind: &str, bits: &str) -> [String; 3] {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("key");
    keygen(&["-q", "-N", "", "-C", "my laptop", "-t", kind, "-b", bits], &file);
    let read = |file: &Path| std::fs::read_to_string(file).unwrap();
    let fingerprint = keygen(&["-l"], &file).split(' ').nth(1).unwrap().to_owned();
    [read(&file), read(&file.with_extension("pub")), fingerprint]
}

#[tokio::test]
async fn a_key_has_its_users_role_until_either_is_removed() {
    let server = Server::start().await;
    server.team_app("red", "shop").await;
    server.team_app("blue", "bank").await;
    let dev = server.user("dev", "deployer", On::Team("red")).await;
    let viewer = server.user("viewer", "viewer", On::Team("red")).await;
    let (api, root) = (dev.api(), server.api());
    let [private, public, fingerprint] = generate("ed25519", "256");
    for (text, expected) in [
        (private, "is a private key"),
        ("PuTTY-User-Key-File-3: ssh-ed25519\r\n".to_owned(), "is a private key"),
        ("---- BEGIN SSH2 PUBLIC KEY ----\n".to_owned(), "ssh-keygen -i"),
        ("ssh-ed25519 AAAA".to_owned(), "must be one public key"),
        (public.repeat(2), "must be one public key"),
        (format!("command=\"id\" {public}"), "must be one public key"),
        (generate("rsa", "1024")[1].clone(), "key "),
    ] {
        let error = api.add_ssh_key(&text).await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("NzaC1"), "{error}");
    }
    let ci = server.limited_token(&dev, "deployer", On::App("shop")).await;
    for refused in [ci.api(), root.clone()] {
        let error = refused.add_ssh_key(&public).await.unwrap_err().to_string();
        assert!(error.contains("flynn login"), "{error}");
    }
    let key = api.add_ssh_key(&public).await.unwrap();
    assert_eq!((&key.fingerprint, key.comment.as_str()), (&fingerprint, "my laptop"));
    assert!(viewer.api().add_ssh_key(&public).await.unwrap_err().to_string().contains("already"));
    let of_viewer = viewer.api().add_ssh_key(&generate("ecdsa", "256")[1]).await.unwrap();
    assert!(viewer.api().remove_ssh_key(&key.id).await.unwrap_err().is_not_found());
    assert_eq!(api.ssh_keys().await.unwrap(), std::slice::from_ref(&key));
    assert_eq!(
        (ci.api().ssh_keys().await.unwrap().len(), root.ssh_keys().await.unwrap().len()),
        (0, 2)
    );
    server.sql("UPDATE tokens SET created_at = now() - interval '2 hours'").await;
    let error = api.add_ssh_key(&generate("ed25519", "256")[1]).await.unwrap_err().to_string();
    assert!(error.contains("within the last hour"), "{error}");

    let login = async |fingerprint: &str, app: &str| {
        let login = SshLogin { fingerprint: fingerprint.to_owned(), app: Some(app.to_owned()) };
        root.ssh_login(&login).await
    };
    let denial = async |token: &str| {
        let client =
            root.on_behalf_of(&Requester::new(&format!("Bearer {token}"), "unknown").unwrap());
        let error =
            client.authorize(&AuthorizeRequest::new(Action::Push, Some("shop"))).await.err();
        error.map(|error| Denial::from_error(&error).unwrap())
    };
    assert_eq!(login("SHA256:unknown", "shop").await.unwrap_err().missing_kind(), Some("key"));
    assert_eq!(login(&fingerprint, "bank").await.unwrap_err().missing_kind(), Some("app"));
    let token = login(&of_viewer.fingerprint, "shop").await.unwrap();
    assert!(matches!(denial(&token.secret).await, Some(Denial::Forbidden(_))));
    root.ssh_logout(&token).await.unwrap();
    assert_eq!(denial(&token.secret).await, Some(Denial::Unauthorized));
    let token = login(&fingerprint, "shop").await.unwrap();
    assert_eq!(denial(&token.secret).await, None);
    server.sql("UPDATE grants SET role = 'viewer'").await;
    assert!(matches!(denial(&token.secret).await, Some(Denial::Forbidden(_))));
    assert!(api.remove_ssh_key(&key.id).await.unwrap().last_used_at.is_some());
    assert_eq!(denial(&token.secret).await, Some(Denial::Unauthorized));

    // OpenSSH reads the host key, and finds the published public key in it.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, root.ssh_host_key().await.unwrap().secret).unwrap();
    assert_eq!(keygen(&["-y"], file.path()).trim(), api.ssh_server().await.unwrap().public_key);
    server.stop().await;
}
