//! What container images say about running them: USER, WORKDIR, VOLUME, and files that they lack.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use host_container::protocol::BindMount;

use crate::support::Job;

const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/false\n";
const GROUP: &str = "root:x:0:\nweb:x:34:\nlog:x:4:web\n";

/// A job whose image has accounts.
fn with_accounts(args: &[&str]) -> Job {
    let job = Job::new(args);
    fs::write(job.dir.path().join("lower/etc/passwd"), PASSWD).unwrap();
    fs::write(job.dir.path().join("lower/etc/group"), GROUP).unwrap();
    job
}

#[test]
fn a_user_is_looked_up_in_the_image() {
    for (user, ids) in [
        ("web", ["33", "34", "4"]),
        ("web:log", ["33", "4", ""]),
        ("1000:1001", ["1000", "1001", ""]),
        ("1000", ["1000", "0", ""]),
    ] {
        let job = with_accounts(&["cat", "/proc/self/status"]);
        let outcome = job.with(|spec| spec.user = user.to_owned()).run();
        let found = ["Uid", "Gid", "Groups"].map(|name| {
            outcome.value(name).split_whitespace().next().unwrap_or_default().to_owned()
        });
        assert_eq!(found, ids, "{user}");
    }
    let unknown = with_accounts(&["exit", "0"]).with(|spec| spec.user = "nobody".to_owned());
    let error = unknown.run().exit.error.unwrap();
    assert!(error.contains("\"nobody\"") && error.contains("/etc/passwd"), "{error}");
}

#[test]
fn the_users_home_is_known_and_a_set_one_stays() {
    let home = |user: &str, env: Option<&str>| {
        let job = with_accounts(&["cat", "/proc/self/environ"]).with(|spec| {
            spec.user = user.to_owned();
            spec.env.extend(env.map(|home| ("HOME".to_owned(), home.to_owned())));
        });
        let text = job.run().text();
        let homes: Vec<_> =
            text.split('\0').filter_map(|pair| pair.strip_prefix("HOME=")).collect();
        homes.join(" ")
    };
    assert_eq!(home("web", None), "/srv");
    assert_eq!(home("0", None), "/root");
    assert_eq!(home("web", Some("/app")), "/app");
    assert_eq!(home("", None), "");
}

#[test]
fn an_image_may_lack_accounts_and_working_directory() {
    let job = Job::new(&["cat", "/proc/self/status"]).with(|spec| {
        spec.user = "1000".to_owned();
        spec.working_dir = "/srv/app".to_owned();
    });
    let dir = job.dir.path().join("scratch/upper/srv/app");
    let mut job = job;
    job.launch();
    let outcome = job.finish();
    assert_eq!(outcome.value("Gid"), "0\t0\t0\t0");
    assert!(dir.is_dir());
    let named = Job::new(&["exit", "0"]).with(|spec| spec.user = "web".to_owned());
    assert!(named.run().exit.error.unwrap().contains("\"web\""));
}

#[test]
fn accounts_are_not_read_outside_of_the_image() {
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("passwd"), PASSWD).unwrap();
    let job = Job::new(&["exit", "0"]).with(|spec| spec.user = "web".to_owned());
    symlink(outside.path().join("passwd"), job.dir.path().join("lower/etc/passwd")).unwrap();
    assert!(job.run().exit.error.unwrap().contains("\"web\""));
}

#[test]
fn a_new_volume_begins_with_what_the_image_has_there() {
    let mut job =
        with_accounts(&["cat", "/data/sub/file"]).with(|spec| spec.user = "web".to_owned());
    let root = job.dir.path().to_owned();
    let (lower, volume) = (root.join("lower/data"), root.join("volume"));
    fs::create_dir(lower.join("sub")).unwrap();
    fs::write(lower.join("sub/file"), "from the image").unwrap();
    fs::set_permissions(lower.join("sub/file"), fs::Permissions::from_mode(0o640)).unwrap();
    chown(lower.join("sub/file"), Some(33), Some(4)).unwrap();
    symlink("/etc/passwd", lower.join("link")).unwrap();
    fs::create_dir(&volume).unwrap();
    let bind = BindMount { source: volume.clone(), target: "/data".to_owned(), writeable: true };
    job.spec.volumes = vec![bind.clone()];
    job.launch();
    assert_eq!(job.finish().text(), "from the image");
    let meta = fs::metadata(volume.join("sub/file")).unwrap();
    assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o777), (33, 4, 0o640));
    assert_eq!(fs::read_link(volume.join("link")).unwrap().to_str(), Some("/etc/passwd"));
    assert_eq!(fs::metadata(&volume).unwrap().uid(), 33, "its user may write there");

    // What is in it later stays as it is.
    fs::remove_dir_all(volume.join("sub")).unwrap();
    let mut again = with_accounts(&["exit", "0"]);
    fs::write(again.dir.path().join("lower/data/new"), "x").unwrap();
    again.spec.volumes = vec![bind];
    again.launch();
    assert_eq!(again.finish().exit.code, Some(0));
    assert_eq!(fs::read_dir(&volume).unwrap().count(), 1);
}

#[test]
fn a_read_only_path_keeps_the_volumes_in_it_writable() {
    for (file, is_written) in [("/data/a", false), ("/missing/a", false), ("/data/inner/a", true)] {
        let mut job = Job::new(&["write", file, "text"]);
        let source = job.dir.path().join("volume");
        fs::create_dir(&source).unwrap();
        job.spec.volumes =
            vec![BindMount { source, target: "/data/inner".to_owned(), writeable: true }];
        job.spec.readonly_paths = vec!["/data".to_owned(), "/missing".to_owned()];
        job.launch();
        assert_eq!(job.finish().exit.code == Some(0), is_written, "{file}");
    }
}

#[test]
fn a_shared_volume_is_filled_once_and_keeps_its_first_owner() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("volume");
    // A supervisor was killed while it copied.
    fs::create_dir_all(volume.join(".flynn-copying/partial")).unwrap();
    let sharing = |user: &str, text: &str| {
        let mut job = with_accounts(&["cat", "/data/199"]).with(|spec| spec.user = user.to_owned());
        for number in 0..200 {
            fs::write(job.dir.path().join(format!("lower/data/{number}")), text).unwrap();
        }
        let target = "/data".to_owned();
        job.spec.shared_volumes = vec![target.clone()];
        job.spec.volumes = vec![BindMount { source: volume.clone(), target, writeable: true }];
        job
    };
    let mut jobs = [sharing("web", "a"), sharing("web", "b"), sharing("web", "c")];
    jobs.iter_mut().for_each(|job| job.launch());
    let seen = jobs.map(|mut job| job.finish().text());
    let files = fs::read_dir(&volume).unwrap().map(|it| fs::read_to_string(it.unwrap().path()));
    assert_eq!(files.map(Result::unwrap).collect::<Vec<_>>(), vec![seen[0].clone(); 200]);
    assert!(seen.iter().all(|text| *text == seen[0]), "{seen:?}");

    let mut other = sharing("1000", "d");
    other.launch();
    assert_eq!(other.finish().text(), seen[0]);
    assert_eq!(fs::metadata(&volume).unwrap().uid(), 33);
}
