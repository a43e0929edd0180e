//! Configuration files that are mounted into a job.

use std::fs;

use host_container::protocol::{BindMount, FileMount};

use crate::support::Job;

/// Mounts a private file with the content `text`.
fn mount(job: &mut Job, target: &str, writeable: bool) {
    let source = job.dir.path().join(format!("file-{}", job.spec.files.len()));
    fs::write(&source, "text").unwrap();
    let bind = BindMount { source, target: target.to_owned(), writeable };
    job.spec.files.push(FileMount { bind, mode: 0o600, uid: None, gid: None });
}

#[test]
fn a_file_belongs_to_the_user_of_the_job_wherever_it_is_mounted() {
    for path in ["/new/deep/conf", "/etc/old", "/etc/link", "/etc/dangling", "/data/new/conf"] {
        let mut job = Job::new(&["cat", path]).with(|spec| (spec.uid, spec.gid) = (5000, 5000));
        let (etc, volume) = (job.dir.path().join("lower/etc"), job.dir.path().join("volume"));
        fs::write(etc.join("old"), "old").unwrap();
        std::os::unix::fs::symlink("old", etc.join("link")).unwrap();
        std::os::unix::fs::symlink("/missing/file", etc.join("dangling")).unwrap();
        fs::create_dir(&volume).unwrap();
        job.spec.volumes =
            vec![BindMount { source: volume, target: "/data".to_owned(), writeable: true }];
        mount(&mut job, path, false);
        let outcome = job.run();
        assert_eq!(outcome.text(), "text", "{path}: {:?}", outcome.exit.error);
    }
}

#[test]
fn only_a_writable_file_of_its_own_can_be_changed() {
    for (writeable, uid, want) in [
        (true, None, None),
        (false, None, Some("Read-only file system")),
        (true, Some(0), Some("Permission denied")),
    ] {
        let mut job = Job::new(&["write", "/conf", "new"]).with(|spec| spec.uid = 5000);
        mount(&mut job, "/conf", writeable);
        job.spec.files[0].uid = uid;
        let outcome = job.run();
        let text = outcome.text();
        assert!(outcome.exit.error.is_none(), "{:?}", outcome.exit.error);
        assert!(want.map_or(text.is_empty(), |want| text.contains(want)), "{want:?}: {text}");
    }
}

#[test]
fn a_directory_is_not_replaced_by_a_file() {
    let mut job = Job::new(&["exit", "0"]);
    mount(&mut job, "/data", false);
    let error = job.run().exit.error.unwrap();
    assert!(error.contains("mounting the file /data: the path is a directory"), "{error}");
}
