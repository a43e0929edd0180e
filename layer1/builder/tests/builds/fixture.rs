//! The test fixture: temporary directories in place of a job's, the fakes, and test buildpacks.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use builder::{BuildError, Config, Directories, Output};
use kit_tasks::Tasks;
use serde_json::Value;

use super::fakes::Fakes;

pub(crate) const TOKEN: &str = "build1.token.secret";
pub(crate) const ENV_DIR: &str = ".ENV_DIR_bdca46b87df0537eaefe79bb632d37709ff1df18";
pub(crate) const DETECT_ALL: (&str, &str) = ("bin/detect", "echo Test");
pub(crate) const APP: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdef";

pub(crate) struct Fixture {
    pub dir: tempfile::TempDir,
    pub fakes: Fakes,
    url: String,
    tasks: Tasks,
    builds: u32,
    pub env: BTreeMap<String, String>,
}

/// The result and output of a build.
pub(crate) struct BuildRun {
    pub(crate) cause: controller_api::Failure,
    pub result: Result<(), BuildError>,
    pub out: String,
    pub err: String,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The build user must be able to traverse it.
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let own = dir.path().join("own");
        write_scripts(&own, &[("lib/check-custom-build", "")]);
        let finder = include_str!("../../buildpacks/lib/find_sqlite.py");
        fs::write(own.join("lib/find_sqlite.py"), finder).unwrap();
        let (fakes, tasks) = (Fakes::default(), Tasks::root("test"));
        let url = format!("http://{}", fakes.start(&tasks).await.addr());
        Self { dir, fakes, url, tasks, builds: 0, env: BTreeMap::new() }
    }

    /// A fixture whose built-in buildpack accepts every app and runs `compile`.
    pub(crate) async fn with_compile(compile: &str) -> Self {
        let fixture = Self::new().await;
        fixture.built_in_buildpack("10-test", &[DETECT_ALL, ("bin/compile", compile)]);
        fixture
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.env.insert(name.to_owned(), value.to_owned());
    }

    pub(crate) fn built_in_buildpack(&self, name: &str, scripts: &[(&str, &str)]) {
        write_scripts(&self.dir.path().join("own").join(name), scripts);
    }

    /// Creates a buildpack in a git repository and returns its URL.
    pub(crate) fn git_buildpack(&self, name: &str, scripts: &[(&str, &str)]) -> String {
        let directory = self.dir.path().join("git").join(name);
        write_scripts(&directory, scripts);
        for arguments in
            [&["init", "-q", "-b", "master"][..], &["add", "."], &["commit", "-q", "-m", "made"]]
        {
            git(&directory, arguments);
        }
        // git rejects repositories that another user owns.
        let chown = Command::new("chown").args(["-R", "5000:5000"]).arg(&directory).status();
        assert!(chown.unwrap().success());
        format!("file://{}", directory.display())
    }

    /// Serves a buildpack's repository over dumb HTTP and returns its URL.
    pub(crate) fn publish(&self, name: &str) -> String {
        let repository = self.dir.path().join("git").join(name).join(".git");
        git(&repository, &["update-server-info"]);
        let mut waiting = vec![repository.clone()];
        while let Some(directory) = waiting.pop() {
            for entry in fs::read_dir(directory).unwrap().flatten().map(|entry| entry.path()) {
                if entry.is_dir() {
                    waiting.push(entry);
                } else {
                    let path = entry.strip_prefix(&repository).unwrap().display();
                    let file = fs::read(&entry).unwrap().into();
                    self.fakes.blobs.lock().unwrap().insert(format!("/{name}.git/{path}"), file);
                }
            }
        }
        format!("{}/{name}.git", self.url)
    }

    /// A configuration for a fresh job of the same app.
    pub(crate) fn config(&mut self) -> Config {
        self.builds += 1;
        let tmp = self.dir.path().join(format!("job{}", self.builds));
        let slug = format!("0f0e0d0c-2222-4222-8333-{:012x}", self.builds);
        let mut env = self.env.clone();
        for (name, value) in [
            ("SLUG_IMAGE_ID", slug.as_str()),
            ("CONTROLLER_KEY", TOKEN),
            ("BLOBSTORE_URL", &self.url),
            ("CONTROLLER_URL", &self.url),
            ("BUILD_CACHE_URL", &format!("{}/{APP}-cache.tgz", self.url)),
            ("SOURCE_VERSION", "0123456789012345678901234567890123456789"),
        ] {
            env.insert(name.to_owned(), value.to_owned());
        }
        let mut config = Config::from_env(env).unwrap();
        // Tests run in parallel as the same user.
        config.is_user_exclusive = false;
        config.directories = Directories {
            app: tmp.join("app"),
            runtimes: tmp.join("runtimes"),
            buildpacks: self.dir.path().join("own"),
            accounts: None,
            ca_bundle: PathBuf::from("/no/bundle"),
            job_libraries: None,
            tmp: tmp.join("tmp"),
        };
        fs::create_dir_all(&tmp).unwrap();
        config
    }

    pub(crate) async fn build(&mut self, files: &[(&str, &str)]) -> BuildRun {
        let config = self.config();
        self.build_with(config, tar(files)).await
    }

    pub(crate) async fn build_with(&self, config: Config, source: Vec<u8>) -> BuildRun {
        let (out, err) = (Captured::default(), Captured::default());
        let output = Output::new(out.clone(), err.clone());
        let result = builder::build(&config, io::Cursor::new(source), &output).await;
        let mark = str::from_utf8(slug::PUBLISHED).unwrap();
        let plain =
            |captured: &Captured| captured.text().replace("\u{1b}[1G", "").replace(mark, "");
        let cause = result.as_ref().err().map(|error| output.failure(error)).unwrap_or_default();
        BuildRun { result, cause, out: plain(&out), err: plain(&err) }
    }

    /// The files of the newest slug's layers, each with its text.
    pub(crate) fn newest_slug(&self) -> BTreeMap<String, String> {
        let artifact = self.newest_artifact();
        let layers = artifact["manifest"]["rootfs"][0]["layers"].as_array().unwrap().clone();
        let mut found = BTreeMap::new();
        for layer in layers {
            let id = layer["id"].as_str().unwrap();
            let blob = self.fakes.blob(&format!("/slugs/layers/{id}.squashfs")).unwrap();
            let file = self.dir.path().join("layer");
            fs::write(&file, blob).unwrap();
            let to = self.dir.path().join("unpacked");
            drop(fs::remove_dir_all(&to));
            let unpack =
                Command::new("unsquashfs").args(["-q", "-n", "-d"]).arg(&to).arg(&file).output();
            assert!(unpack.unwrap().status.success());
            collect(&to, &to, &mut found);
        }
        found
    }

    pub(crate) fn newest_artifact(&self) -> Value {
        self.fakes.artifacts.lock().unwrap().last().unwrap().clone()
    }

    pub(crate) async fn stop(self) {
        self.tasks.shutdown(Duration::from_secs(30)).await;
    }
}

impl BuildRun {
    /// Panics with the build's output if it failed.
    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        if let Err(error) = &self.result {
            panic!("{}\n{}{}", error.report(), self.out, self.err);
        }
        self
    }

    #[track_caller]
    pub(crate) fn failure(&self) -> (String, u8) {
        match &self.result {
            Ok(()) => panic!("it worked:\n{}{}", self.out, self.err),
            Err(error) => (error.report(), error.exit_code()),
        }
    }
}

fn collect(root: &Path, at: &Path, found: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(at).unwrap().flatten() {
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            collect(root, &path, found);
        } else {
            let name = path.strip_prefix(root).unwrap().display().to_string();
            found.insert(name, fs::read_to_string(&path).unwrap_or_default());
        }
    }
}

pub(crate) fn git(directory: &Path, arguments: &[&str]) {
    // Repositories belong to the user of builds.
    let identity = ["-c", "user.name=t", "-c", "user.email=t@localhost", "-c", "safe.directory=*"];
    let status = Command::new("git").current_dir(directory).args(identity).args(arguments).status();
    assert!(status.unwrap().success(), "git {arguments:?}");
}

fn write_scripts(directory: &Path, scripts: &[(&str, &str)]) {
    for (name, text) in scripts {
        let file = directory.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        write_script(&file, &format!("#!/usr/bin/env bash\n{text}\n"));
    }
}

/// Writes an executable file from a child process. If this process opened it, a child that another test forks at that
/// moment would inherit the descriptor, and running the script would fail with ETXTBSY until that child calls exec.
fn write_script(file: &Path, text: &str) {
    let write = r#"printf %s "$1" >"$2""#;
    let status = Command::new("sh").args(["-c", write, "sh", text]).arg(file).status();
    assert!(status.unwrap().success(), "cannot write {}", file.display());
    fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
}

/// A source as a push sends it.
pub(crate) fn tar(files: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(text.len() as u64);
        builder.append_data(&mut header, name, text.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

/// A writer that captures the build's output.
#[derive(Clone, Default)]
pub(crate) struct Captured(Arc<Mutex<Vec<u8>>>);

impl Captured {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
