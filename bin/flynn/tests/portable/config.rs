//! Where the config file is, and which certificates the client trusts.

use std::fs;

use crate::cluster::{DOMAIN, KEY};
use crate::user::{User, stderr, succeed};

const CONFIG: &str = if cfg!(windows) { "AppData/flynn/flynnrc" } else { ".flynnrc" };

#[test]
fn clusters_are_stored_in_the_usual_place_of_the_system() {
    let user = User::connected();
    assert!(user.read(CONFIG).contains("https://controller.flynn.test"));
    assert!(succeed(&mut user.flynn(&["cluster"])).contains("controller.flynn.test"));
    succeed(&mut user.flynn(&["cluster", "remove", "default"]));
    assert_eq!(user.read(CONFIG), "");
}

#[test]
fn an_existing_flynnrc_is_used_unless_the_variable_names_another() {
    let user = User::new();
    // As Notepad saves it, with a byte order mark.
    let text = "\u{feff}[[cluster]]\r\nName = \"old\"\r\nControllerURL = \"https://old.test\"\r\n";
    fs::write(user.path(".flynnrc"), text).unwrap();
    succeed(user.add_cluster("new").arg("--no-git"));
    succeed(user.add_cluster("elsewhere").arg("--no-git").env("FLYNNRC", user.path("other")));
    let config = user.read(".flynnrc");
    assert!(config.contains("\"old\"") && config.contains("\"new\""), "{config}");
    assert!(!config.contains("elsewhere") && user.read("other").contains("elsewhere"));
    assert!(!user.path("AppData/flynn").exists());
}

#[test]
fn without_a_pin_the_root_certificates_decide() {
    let user = User::new();
    succeed(&mut user.flynn(&["cluster", "add", "--no-git", "default", DOMAIN, KEY]));
    let exec = || user.flynn(&["exec", "web", "true"]);
    // A client that found no root certificates would say so instead.
    let refusal = stderr(&exec().output().unwrap());
    assert!(refusal.contains("UnknownIssuer"), "{refusal}");
    fs::write(user.path("ca.pem"), &user.cluster.ca).unwrap();
    succeed(exec().env("SSL_CERT_FILE", user.path("ca.pem")));
}

/// This builds the parsers of all commands, which needs the most stack.
#[test]
fn help_describes_all_commands() {
    assert!(succeed(&mut User::new().flynn(&["help", "--json"])).contains("deploy"));
}
