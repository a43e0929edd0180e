//! Tests of `target`.

use cli::Environment;
use cli::internals::rc::{Cluster, Rc};
use cli::internals::target::{Target, TargetArgs};

struct Repo {
    dir: tempfile::TempDir,
    rc: Rc,
}

impl Repo {
    fn new() -> Self {
        let cluster = |name: &str| Cluster {
            name: name.to_owned(),
            git_url: format!("https://git.{name}.test"),
            ..Cluster::default()
        };
        let rc = Rc { default: "b".to_owned(), clusters: vec![cluster("a"), cluster("b")] };
        Self { dir: tempfile::tempdir().unwrap(), rc }
    }

    fn git(&self, args: &[&str]) {
        let status =
            std::process::Command::new("git").args(args).current_dir(self.dir.path()).status();
        assert!(status.unwrap().success(), "git {args:?}");
    }

    /// `cluster/app`, or the error's text.
    fn find(&self, app: Option<&str>, cluster: Option<&str>) -> String {
        let environment =
            Environment { directory: self.dir.path().to_owned(), ..Environment::default() };
        let args = TargetArgs { app: app.map(str::to_owned), cluster: cluster.map(str::to_owned) };
        match Target::find(&args, &self.rc, &environment) {
            Ok(Target { cluster, app: Ok(app) }) => format!("{}/{app}", cluster.name),
            Ok(Target { cluster, app: Err(error) }) => format!("{}: {error}", cluster.name),
            Err(error) => error.to_string(),
        }
    }
}

#[test]
fn flags_override_remotes_and_config() {
    let repo = Repo::new();
    let no_app = "no app found, run from a repo with a flynn remote or specify one with -a";
    assert_eq!(repo.find(None, None), format!("b: {no_app}"));
    assert_eq!(repo.find(Some("demo"), None), "b/demo");
    assert_eq!(repo.find(Some("demo"), Some("a")), "a/demo");
    assert_eq!(repo.find(Some("demo"), Some("zz")), "unknown cluster \"zz\"");
    repo.git(&["init", "-q"]);
    assert_eq!(repo.find(None, None), "b: no apps in git remotes");
    repo.git(&["remote", "add", "origin", "https://elsewhere.test/x.git"]);
    repo.git(&["remote", "add", "flynn", "https://git.a.test/shop.git"]);
    assert_eq!(repo.find(None, None), "a/shop");
    assert_eq!(repo.find(None, Some("b")), "b: no apps in git remotes");
    assert_eq!(repo.find(Some("flynn"), None), "a/shop", "a remote's name names its app");
}

#[test]
fn multiple_remotes_require_a_choice() {
    let repo = Repo::new();
    repo.git(&["init", "-q"]);
    repo.git(&["remote", "add", "flynn", "https://git.a.test/shop.git"]);
    repo.git(&["remote", "add", "staging", "https://git.b.test/shop2.git"]);
    assert_eq!(
        repo.find(None, None),
        "b: multiple apps listed in git remotes, please specify one with the global -a option to \
         disambiguate.\n\nAvailable Flynn remotes:\nflynn\nstaging"
    );
    repo.git(&["config", "flynn.remote", "staging"]);
    assert_eq!(repo.find(None, None), "b/shop2");
    repo.git(&["config", "flynn.remote", "gone"]);
    assert!(repo.find(None, None).contains("could not find git remote gone in "));
}
