//! `flynn exec`, `flynn cp` and `flynn volume resize` on an image without a shell or tar.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use cluster_tests::{on_platform, until};

use crate::archives::save_image;

#[test]
fn commands_and_files_reach_a_job_and_its_volume() {
    on_platform("exec1", async |platform| {
        let local = |name: &str| platform.home().join(name).to_string_lossy().into_owned();
        let with_app = |args: &[&str]| platform.flynn_command(&[&["-a", "entered"], args].concat());
        let flynn = |args: &[&str]| platform.flynn(&[&["-a", "entered"], args].concat());
        let refusal = |args: &[&str]| {
            let output = with_app(args)?.output()?;
            ensure!(output.status.code() == Some(1), "{args:?}: {output:?}");
            Ok(String::from_utf8(output.stderr)?)
        };
        let exec = |args: &[&str]| flynn(&[&["exec", "worker", "/bin/test-apps"], args].concat());
        save_image(local("entered.tar").as_ref())?;
        platform.flynn(&["create", "--remote", "", "entered"])?;
        let image = format!("docker-archive:{}", local("entered.tar"));
        flynn(&["deploy", "--image", &image, "--process", "worker=diary /data/starts"])?;
        flynn(&["scale", "web=0"])?;
        let error = refusal(&["volume", "add", "--size", "9999TB", "worker:/data"])?;
        ensure!(error.contains("no host has more than"), "{error}");
        flynn(&["volume", "add", "--per-job", "--size", "16MB", "worker:/data"])?;
        flynn(&["scale", "worker=1"])?;

        ensure!(exec(&["read", "/proc/self/status"])?.contains("\nUid:\t33\t"));
        let status = with_app(&["exec", "worker", "--", "/bin/test-apps", "x"])?.output()?.status;
        ensure!(status.code() == Some(64), "{status}");
        let error = refusal(&["exec", "worker"])?;
        ensure!(error.contains("has no shell"), "{error}");
        let error = refusal(&["exec", "web", "ls"])?;
        ensure!(error.contains("flynn scale web=1"), "{error}");

        // A command that never reads its input ends with its client, although that input is stuck.
        // It is started without nsenter, so that the kill reaches it.
        let mut client = Command::new(cluster_tests::binaries()?.join("flynn"));
        client.args(["-a", "entered", "exec", "worker", "/bin/test-apps", "signal"]);
        client.env_clear().env("FLYNNRC", platform.home().join("flynnrc"));
        let zeros = std::fs::File::open("/dev/zero")?;
        let mut client = client.stdin(zeros).stdout(Stdio::piped()).spawn()?;
        BufReader::new(client.stdout.as_mut().context("piped")?).read_line(&mut String::new())?;
        let is_running = || {
            let groups = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/freezer"];
            groups.iter().any(|dir| exec(&["read", &format!("{dir}/exec-2/cgroup.procs")]).is_ok())
        };
        ensure!(is_running(), "a second command gets the second cgroup");
        client.kill()?;
        client.wait()?;
        until("the command has ended", async || !is_running()).await?;

        std::fs::create_dir_all(local("tree/inner"))?;
        let large: Vec<u8> = (0..20 << 20).map(|at: u32| (at % 251) as u8).collect();
        std::fs::File::create(local("large"))?.write_all(&large)?;
        std::fs::write(local("tree/inner/file"), "content")?;
        flynn(&["cp", &local("tree"), "worker:/data"])?;
        ensure!(exec(&["read", "/data/tree/inner/file"])? == "content");
        let error = refusal(&["cp", &local("large"), "worker:/data"])?;
        ensure!(error.contains("No space left"), "{error}");
        let error = refusal(&["cp", "worker:/data/large", &local("back")])?;
        ensure!(error.contains("No such file") && !error.contains("truncated"), "{error}");

        let error = refusal(&["volume", "resize", "--size", "9999TB", "worker:/data"])?;
        ensure!(error.contains("available"), "{error}");
        flynn(&["volume", "resize", "--size", "64MB", "worker:/data"])?;
        ensure!(flynn(&["volume"])?.contains("64MB"));
        flynn(&["scale", "worker=0"])?;
        flynn(&["cp", &local("large"), "worker:/data/large"])?;
        flynn(&["cp", "worker:/data", &local("stopped")])?;
        ensure!(std::fs::read(local("stopped/large"))? == large);
        ensure!(std::fs::read(local("stopped/tree/inner/file"))? == b"content");

        flynn(&["scale", "worker=2"])?;
        ensure!(flynn(&["volume"])?.matches("64MB").count() == 2, "a new volume has the new size");
        let error = refusal(&["cp", "worker:/data", &local("back")])?;
        ensure!(error.contains("such as worker.1"), "{error}");
        // Only one of the two jobs has the old volume.
        let copy =
            |job: &str| flynn(&["cp", &format!("{job}:/data/large"), &local("back")]).is_ok();
        ensure!(copy("worker.1") != copy("worker.2") && std::fs::read(local("back"))? == large);
        flynn(&["delete", "-y"]).map(drop)
    });
}
