//! Tests of `rc`.

use cli::internals::rc::{Cluster, Rc, RcError};

fn cluster(name: &str, domain: &str) -> Cluster {
    Cluster {
        name: name.to_owned(),
        controller_url: format!("https://controller.{domain}"),
        git_url: format!("https://git.{domain}"),
        ..Cluster::default()
    }
}

#[test]
fn the_default_then_the_first_is_chosen() {
    let mut rc = Rc::default();
    assert_eq!(rc.choose(None).unwrap_err().to_string(), "no clusters configured");
    rc.clusters = vec![cluster("a", "a.test"), cluster("b", "b.test")];
    assert_eq!(rc.choose(None).unwrap().name, "a");
    rc.default = "b".to_owned();
    assert_eq!(rc.choose(None).unwrap().name, "b");
    assert_eq!(rc.choose(Some("a")).unwrap().name, "a");
    assert_eq!(rc.choose(Some("zz")).unwrap_err().to_string(), "unknown cluster \"zz\"");
}

#[test]
fn force_replaces_one_block_but_never_two() {
    let mut rc = Rc {
        default: String::new(),
        clusters: vec![cluster("a", "a.test"), cluster("b", "b.test")],
    };
    let again = rc.add(cluster("a", "c.test"), false).unwrap_err();
    assert_eq!(again.to_string(), "Cluster \"a\" already exists in ~/.flynnrc");
    let url = rc.add(cluster("c", "a.test"), false).unwrap_err();
    assert_eq!(
        url.to_string(),
        "A cluster with the URL \"https://git.a.test\" already exists in ~/.flynnrc"
    );
    assert!(matches!(rc.add(cluster("a", "b.test"), true), Err(RcError::ManyConflicts)));
    rc.add(cluster("a", "c.test"), true).unwrap();
    let names: Vec<_> = rc.clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    assert_eq!(names, ["b", "a"]);
}

#[test]
fn only_remotes_of_the_cluster_name_apps() {
    let one = cluster("a", "a.test");
    assert_eq!(one.app_of_remote("https://git.a.test/demo.git"), Some("demo"));
    assert_eq!(one.app_of_remote("https://git.b.test/demo.git"), None);
    assert_eq!(one.app_of_remote("https://git.a.test/demo"), None);
    assert_eq!(
        Cluster::default().app_of_remote("/srv/demo.git"),
        None,
        "an absolute path is not an app"
    );
    assert_eq!(one.git_host(), Some("git.a.test"));
}
