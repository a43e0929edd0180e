//! Moves of volumes between two daemons.

mod files;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use host_api::{EventKind, Job, VolumeBinding, VolumeCopy, VolumeInfo};
use kit_http::{ClientError, ErrorCode};

use crate::mock_host::{Machine, Running, TIMEOUT, kinds_until};

/// Creates the volume `old`, and returns the directory of its files.
async fn create_volume(machine: &Machine, host: &Running, size: u64) -> PathBuf {
    let info = VolumeInfo { id: "old".to_owned(), size, ..VolumeInfo::default() };
    host.client.create_volume("default", &info).await.unwrap();
    root(machine, "old", size)
}

fn root(machine: &Machine, name: &str, size: u64) -> PathBuf {
    let dir = machine.data().join("volumes").join(name);
    if size > 0 { dir.join("files") } else { dir }
}

/// Runs the copy of the move `m` to its end, and returns the bytes that it received.
async fn copy(from: &str, to: &Running, is_final: bool) -> Result<u64, ClientError> {
    let request = VolumeCopy { volume: "old".to_owned(), source: from.to_owned(), is_final };
    let copied = async {
        loop {
            let progress = to.client.copy_volume("m", &request).await?;
            if progress.is_done {
                return Ok(progress.bytes);
            }
        }
    };
    tokio::time::timeout(3 * TIMEOUT, copied).await.unwrap()
}

async fn job_with(machine: &Machine, id: &str, volume: &str) -> Job {
    let mut job = machine.job(id, &["wait"]).await;
    let (target, volume) = ("/data".to_owned(), volume.to_owned());
    job.config.volumes = vec![VolumeBinding {
        target,
        volume,
        writeable: true,
        delete_on_stop: false,
        shared: false,
    }];
    job
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, ClientError>, code: ErrorCode, text: &str) {
    let error = result.unwrap_err();
    assert!(error.api().is_some_and(|it| it.code == code && it.message.contains(text)), "{error}");
}

fn assert_no_files(machine: &Machine) {
    let left: Vec<_> = fs::read_dir(machine.data().join("volumes")).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

async fn move_untidy_files(size: u64) {
    let (one, two) = (Machine::new(), Machine::new());
    let (source, target) = (one.start().await, two.start().await);
    let old = create_volume(&one, &source, size).await;
    files::create(&old);
    assert!(copy(&source.url, &target, false).await.unwrap() > files::DATABASE);
    assert_eq!(files::describe(&root(&two, ".move-m", size)), files::describe(&old));
    files::change(&old);
    let want = files::describe(&old);
    // A power cut can leave a file with its time but without its data.
    files::overwrite_unnoticed(&root(&two, ".move-m", size).join("database"), 3 << 20);
    for _ in 0..2 {
        source.client.seal_volume("m", "old").await.unwrap();
    }
    source.stop().await;
    target.stop().await;
    let (source, target) = (one.start().await, two.start().await);

    let bytes = copy(&source.url, &target, true).await.unwrap();
    assert!((1..files::DATABASE / 4).contains(&bytes), "{bytes} bytes are not only the changes");
    target.stop().await;
    let target = two.start().await;
    for host in [&source, &target] {
        assert_eq!(host.client.volumes().await.unwrap(), []);
    }
    for _ in 0..2 {
        assert_eq!(copy(&source.url, &target, true).await.unwrap(), 0);
        target.client.publish_volume("m", "new").await.unwrap();
    }
    target.client.discard_volume_copy("m").await.unwrap();
    let new = root(&two, "new", size);
    assert_eq!(files::describe(&new), want);
    assert!(host::disk_use(&new) < 3 * files::DATABASE, "holes were filled");
    assert_eq!(target.client.volume("new").await.unwrap().size, size);
    if size > 0 {
        let full = fs::write(new.join("large"), vec![1; size as usize]).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    }

    assert_eq!(files::describe(&root(&one, ".move-m", size)), want);
    source.client.destroy_volume("old").await.unwrap();
    source.client.delete_sealed_volume("m").await.unwrap();
    assert_no_files(&one);
    target.client.destroy_volume("new").await.unwrap();
    source.stop().await;
    target.stop().await;
}

#[tokio::test]
async fn untidy_files_are_moved_exactly() {
    move_untidy_files(0).await;
}

#[tokio::test]
async fn a_moved_volume_keeps_its_size() {
    move_untidy_files(32 << 20).await;
}

/// Replaces directories by files and by links to `outside`, and files by named pipes.
fn churn(root: &Path, outside: &Path, round: usize) {
    let (path, file) = (root.join((round % 7).to_string()), root.join("log"));
    drop(fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)));
    match round % 4 {
        0 => std::os::unix::fs::symlink(outside, &path).unwrap(),
        1 => fs::hard_link(&file, &path).unwrap(),
        2 => {
            let (kind, mode) = (rustix::fs::FileType::Fifo, rustix::fs::Mode::RUSR);
            rustix::fs::mknodat(rustix::fs::CWD, &path, kind, mode, 0).unwrap();
        }
        _ => fs::create_dir(&path).and_then(|()| fs::write(path.join("file"), "x")).unwrap(),
    }
    fs::write(file, vec![round as u8; round % 50 * 5000]).unwrap();
}

#[tokio::test]
async fn files_may_change_during_the_first_copy() {
    let (one, two, outside) = (Machine::new(), Machine::new(), tempfile::tempdir().unwrap());
    let (source, target) = (one.start().await, two.start().await);
    let old = create_volume(&one, &source, 0).await;
    fs::write(outside.path().join("file"), "not in the volume").unwrap();
    let untouched = files::describe(outside.path());
    let is_stopped = std::sync::Arc::new(AtomicBool::new(false));
    let (stop, from, to) = (is_stopped.clone(), old.clone(), outside.path().to_owned());
    (0..28).for_each(|round| churn(&from, &to, round));
    let writer = std::thread::spawn(move || {
        for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            churn(&from, &to, round);
        }
    });
    let copied = copy(&source.url, &target, false).await;
    is_stopped.store(true, Ordering::Relaxed);
    writer.join().unwrap();
    copied.unwrap();
    let want = files::describe(&old);
    source.client.seal_volume("m", "old").await.unwrap();
    copy(&source.url, &target, true).await.unwrap();
    target.client.publish_volume("m", "old").await.unwrap();
    assert_eq!(files::describe(&root(&two, "old", 0)), want);
    assert_eq!(files::describe(outside.path()), untouched);
    source.stop().await;
    target.stop().await;
}

#[tokio::test]
async fn a_move_fences_both_copies_until_it_is_aborted() {
    let (one, two) = (Machine::new(), Machine::new());
    let (source, target) = (one.start().await, two.start().await);
    let old = create_volume(&one, &source, 0).await;
    fs::write(old.join("file"), "kept").unwrap();
    let mut job = job_with(&one, "host1-writer", "old").await;
    job.resurrect = true;
    let mut events = source.client.events(Some(&job.id)).await.unwrap();
    source.client.add_job(&job).await.unwrap();
    kinds_until(&mut events, EventKind::Start).await;
    drop(events);
    copy(&source.url, &target, false).await.unwrap();
    assert_refused(target.client.publish_volume("m", "new").await, ErrorCode::Conflict, "Copying");
    assert_refused(copy(&source.url, &target, true).await, ErrorCode::Conflict, "not sealed");
    source.client.seal_volume("m", "old").await.unwrap();
    let in_use = copy(&source.url, &target, true).await;
    assert_refused(in_use, ErrorCode::ServiceUnavailable, "in use by job host1-writer");

    // The job exits by itself, and is not restarted.
    source.client.signal_job(&job.id, 15).await.unwrap();
    let given_up = async {
        while !source.client.job(&job.id).await.unwrap().force_stop {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, given_up).await.unwrap();
    source.stop().await;
    let source = one.start().await;
    assert_eq!(source.client.jobs().await.unwrap().len(), 1);
    let (next, moving) = (job_with(&one, "host1-next", "old").await, "is being moved");
    assert_refused(source.client.add_job(&next).await, ErrorCode::Conflict, moving);
    let empty = VolumeInfo { id: "old".to_owned(), ..VolumeInfo::default() };
    let created = source.client.create_volume("default", &empty).await;
    assert_refused(created, ErrorCode::Conflict, moving);
    assert_refused(source.client.discard_volume_copy("m").await, ErrorCode::Conflict, "Sealed");
    copy(&source.url, &target, true).await.unwrap();

    for _ in 0..2 {
        source.client.publish_volume("m", "old").await.unwrap();
        target.client.discard_volume_copy("m").await.unwrap();
    }
    assert_refused(source.client.seal_volume("m", "old").await, ErrorCode::Conflict, "has ended");
    assert_refused(copy(&source.url, &target, false).await, ErrorCode::Conflict, "has ended");
    let published = target.client.publish_volume("m", "new").await;
    assert_refused(published, ErrorCode::ObjectNotFound, "no volume");
    assert_no_files(&two);
    assert_eq!(fs::read(old.join("file")).unwrap(), b"kept");
    assert_eq!(source.client.volumes().await.unwrap().len(), 1);
    source.stop().await;
    target.stop().await;
}

#[tokio::test]
async fn a_copy_continues_when_its_source_is_back() {
    let (one, two) = (Machine::new(), Machine::new());
    let (source, target) = (one.start().await, two.start().await);
    fs::write(create_volume(&one, &source, 0).await.join("file"), "kept").unwrap();
    // A server that closes every connection, like a daemon that is killed.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let by_name = url.replace("127.0.0.1", "localhost");
    assert_refused(copy(&by_name, &target, false).await, ErrorCode::Conflict, "not a host of");
    let close = async { while listener.accept().await.is_ok() {} };
    tokio::select! {
        failed = copy(&url, &target, false) => {
            assert_refused(failed, ErrorCode::ServiceUnavailable, "unavailable");
        }
        () = close => panic!("cannot accept connections"),
    }
    assert_eq!(copy(&source.url, &target, false).await.unwrap(), 4);
    target.client.destroy_volume("m").await.unwrap();
    assert_no_files(&two);
    source.stop().await;
    target.stop().await;
}
