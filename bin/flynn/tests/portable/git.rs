//! The system's git, as `flynn cluster add` configures it.

use std::fs;

use crate::cluster::{Cluster, DOMAIN, KEY};
use crate::user::{User, stderr, succeed};

#[test]
fn git_trusts_the_cluster_and_gets_its_key_from_a_path_with_spaces() {
    let mut user = User::new();
    let directory = tempfile::TempDir::with_prefix_in("it's here ", user.client.parent().unwrap());
    let directory = directory.unwrap();
    let link = directory.path().join(user.client.file_name().unwrap());
    fs::hard_link(&user.client, &link).unwrap();
    user.client = link;
    // The name becomes that of the CA certificate's file.
    succeed(&mut user.add_cluster("flynn.test:443"));
    succeed(&mut user.command("git", &["ls-remote", "https://git.flynn.test/shop.git"]));
    succeed(&mut user.flynn(&["cluster", "remove", "flynn.test:443"]));
    assert!(!user.read(".gitconfig").contains("flynn.test"));
}

#[test]
fn a_trusted_certificate_of_the_dashboard_replaces_the_pin() {
    let user = User::new();
    let add = |domain: &str, roots: &str, options: &[&str]| {
        fs::write(user.path("roots.pem"), roots).unwrap();
        let mut command = user.flynn(&["cluster", "add", "-f", "default", domain, KEY]);
        command.args(options).env("SSL_CERT_FILE", user.path("roots.pem")).output().unwrap()
    };
    let (public, other) = (&user.cluster.public_ca, Cluster::start());
    for (output, error) in [
        (add(DOMAIN, &other.public_ca, &[]), "invalid peer certificate"),
        (add("other.test", public, &[]), "invalid peer certificate"),
        (add(DOMAIN, public, &["-p", &other.pin]), "does not match the provided pin"),
    ] {
        assert!(!output.status.success() && stderr(&output).contains(error), "{}", stderr(&output));
    }
    for roots in [&user.cluster.ca, public] {
        let output = add(DOMAIN, roots, &[]);
        assert!(output.status.success(), "{}", stderr(&output));
        succeed(&mut user.command("git", &["ls-remote", "https://git.flynn.test/shop.git"]));
    }
}
