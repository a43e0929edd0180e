//! `flynn cp` and `flynn exec` against a job that responds with any frames.

use std::fs;

use controller_api::{VERSION, VERSION_HEADER};
use host_api::frame::{ServerFrame, Stream};
use tar::EntryType::{self, Directory, Link, Regular, Symlink};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::controller::Controller;
use crate::invocation::{CommandOutput, TestUser};

/// Runs `flynn` against a controller that upgrades one request and sends `frames`. Also returns the request.
async fn flynn(user: &TestUser, words: &str, frames: &[ServerFrame]) -> (CommandOutput, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    user.write_rc(&format!(
        "[[cluster]]\nName = \"default\"\nKey = \"kk\"\nControllerURL = \"{url}\"\n"
    ));
    let version = format!("{VERSION_HEADER}: {VERSION}\r\n");
    let serve = async {
        let (mut connection, mut request) = (listener.accept().await.unwrap().0, Vec::new());
        while !request.ends_with(b"}") {
            assert_ne!(connection.read_buf(&mut request).await.unwrap(), 0);
            if request.starts_with(b"GET /ping ") && request.ends_with(b"\r\n\r\n") {
                let pong = format!(
                    "HTTP/1.1 200 OK\r\n{version}Content-Length: 0\r\nConnection: close\r\n\r\n"
                );
                connection.write_all(pong.as_bytes()).await.unwrap();
                connection = listener.accept().await.unwrap().0;
                request.clear();
            }
        }
        let mut response =
            format!("HTTP/1.1 101 Switching Protocols\r\n{version}Connection: upgrade\r\nUpgrade: flynn-attach/0\r\n\r\n").into_bytes();
        response.extend(frames.iter().flat_map(|frame| frame.encode()));
        // The client may leave before the last frame.
        drop(connection.write_all(&response).await);
        drop(connection.shutdown().await);
        drop(connection.read_to_end(&mut Vec::new()).await);
        String::from_utf8(request).unwrap()
    };
    tokio::join!(user.flynn(words), serve)
}

fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, path, link) in entries {
        let content = if *kind == Regular { "remote" } else { "" };
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn stdout(bytes: &[u8]) -> ServerFrame {
    ServerFrame::Data(Stream::Stdout, bytes.to_vec().into())
}

#[tokio::test]
async fn a_hostile_job_writes_only_the_requested_name() {
    let user = TestUser::new();
    let (profile, root) = (user.home.path().join(".profile"), (Directory, "data", ""));
    fs::write(&profile, "local").unwrap();
    for entries in [
        &[(Regular, ".profile", "")][..],
        &[root, (Regular, ".profile", "")],
        &[root, (Regular, "data/../.profile", "")],
        &[root, (Regular, profile.to_str().unwrap(), "")],
        &[root, (Link, "data/hard", ".profile")],
        &[root, (Symlink, "data/up", ".."), (Regular, "data/up/.profile", "")],
    ] {
        // The padding keeps the job sending after the refusal.
        let frames = [stdout(&archive(entries)), stdout(&[0; 500_000]), ServerFrame::Exit(0)];
        let (output, _) = flynn(&user, "-a demo cp web:/data .", &frames).await;
        assert!(
            output.status == 1 && output.err.starts_with("error: cannot copy to "),
            "{output:?}"
        );
        assert_eq!(fs::read_to_string(&profile).unwrap(), "local", "{entries:?}");
    }
}

#[tokio::test]
async fn a_download_succeeds_only_if_it_is_complete() {
    let user = TestUser::new();
    let (whole, copy) = (archive(&[(Regular, "app.db", "")]), user.home.path().join("copy"));
    let words = "-a demo cp web.1:/data/app.db copy";
    let (output, _) = flynn(&user, words, &[stdout(&whole[..515]), ServerFrame::Exit(0)]).await;
    assert!(output.status == 1 && output.err.contains("truncated"), "{output:?}");
    let (output, _) = flynn(&user, words, &[stdout(&whole[..515])]).await;
    let lost = "2| error: the connection to the job was lost, which stops the command";
    TestUser::check(&output, 1, &[lost]);
    assert!(!copy.exists());
    let (output, request) = flynn(&user, words, &[stdout(&whole), ServerFrame::Exit(0)]).await;
    TestUser::check(&output, 0, &[]);
    assert_eq!(fs::read_to_string(copy).unwrap(), "remote");
    assert!(request.starts_with("POST /apps/demo/jobs/web.1/copy "), "{request}");
    assert!(request.ends_with(r#"{"direction":"download","path":"/data/app.db"}"#), "{request}");
}

#[tokio::test]
async fn mistakes_are_explained() {
    let user = TestUser::with(&Controller::start().await);
    for (words, error) in [
        ("cp a b", "exactly one of the two paths must be JOB:PATH"),
        ("cp web:/a web:/b", "exactly one of the two paths must be JOB:PATH"),
        ("cp web:/a -", "cannot copy from stdin or to stdout"),
        ("cp - web:/a", "cannot copy from stdin or to stdout"),
        ("cp 12:30.sql web:/data", "as ./NAME"),
        ("cp -r web:/data/* .", "are not expanded"),
        ("exec -it web", "not found"),
        ("cp web: .", "a path is empty"),
        ("cp ./no:file web:/data", "no:file: No such file or directory"),
        ("cp web:/data .", "not found"),
        ("exec web ls -l", "not found"),
    ] {
        let output = user.flynn(&format!("-a demo {words}")).await;
        assert!(output.status == 1 && output.err.contains(error), "{words}: {output:?}");
    }
}
