//! Dockerfile builds with a fake buildah that counts builds in its storage.

use std::fs;

use builder::{Config, Dockerfile};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::fixture::{APP, ENV_DIR, Fixture, TOKEN, tar};

const BUILDAH: &str = r#"
storage=$2 words=" $* "
case "$words" in
*" build "*)
    mkdir -p "$storage"
    count=$(($(cat "$storage/count" 2>/dev/null) + 1))
    echo $count > "$storage/count"
    [ -z "$API_TOKEN" ] || exit 9
    while [ "$1" != --build-arg-file ]; do shift; done
    . "$2"
    echo "build $count of $SOURCE_VERSION with $API_TOKEN in $MODE"
    case "$words" in *"$API_TOKEN"*) exit 8 ;; esac
    mkdir -p "${storage%/*}/run" && cp "$2" "${storage%/*}/run/secret"
    [ "$MODE" != killed ] || kill -9 $$
    [ "$MODE" != large ] || head -c 900K /dev/zero >"$storage/layer"
    case $MODE$count in
    damaged[2-9]) echo "Error: layer not known" >&2; exit 125 ;;
    full*) printf 'cp: No space left on device\nError: at step "RUN cp": exit status 1\n' >&2; exit 1 ;;
    esac
    [ "$MODE" != broken ] || { echo "Error: at step \"ENV T=$API_TOKEN\"" >&2; exit 3; } ;;
*" push "*)
    while [ "$1" != --authfile ]; do shift; done
    cp "$2" "$storage/shown"
    echo "$4" > "$storage/pushed" ;;
esac
"#;
const DOCKERFILE: &str =
    "FROM scratch\nARG API_TOKEN\nARG MODE=x SOURCE_VERSION\nARG UNKNOWN PATH\n";

fn config(fixture: &mut Fixture) -> Config {
    let mut config = fixture.config();
    let storage = config.directories.tmp.with_file_name("containers");
    fs::create_dir(&storage).unwrap();
    config.user = None;
    config.dockerfile = Some(Dockerfile {
        path: "docker/Dockerfile".to_owned(),
        destination: "registry.test/app:1".to_owned(),
        storage,
        program: fixture.dir.path().join("own/tool/buildah"),
    });
    config
}

#[tokio::test]
async fn an_image_is_built_with_its_arguments_and_pushed() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("tool", &[("buildah", BUILDAH)]);
    let variables = ["API_TOKEN", "MODE", "PATH"].map(|name| format!("{ENV_DIR}/{name}"));
    let source = |mode: &str| {
        let [token, mode_file, path] = &variables;
        tar(&[
            ("docker/Dockerfile", DOCKERFILE),
            (token, "s3cret-value"),
            (mode_file, mode),
            (path, "/nowhere"),
        ])
    };
    let first = config(&mut fixture);
    let storage = first.dockerfile.clone().unwrap().storage.join("storage");
    let done = fixture.build_with(first, source("test")).await.ok();
    let want = "build 1 of 0123456789012345678901234567890123456789 with $API_TOKEN in test";
    assert!(done.out.contains(want), "{}", done.out);
    let pushed = fs::read_to_string(storage.join("pushed")).unwrap();
    assert_eq!(pushed.trim(), "docker://registry.test/app:1");
    let login = fs::read_to_string(storage.join("shown")).unwrap();
    assert!(login.starts_with(r#"{"auths":{"registry.test":{"auth":"YnVpbGQ6"#), "{login}");
    assert!(!login.contains(TOKEN));

    // The output of a failed build is redacted.
    let second = config(&mut fixture);
    let done = fixture.build_with(second, source("broken")).await;
    assert!(done.err.contains("ENV T=$API_TOKEN"), "{}", done.err);
    assert_eq!(done.failure().1, 3);
    fixture.stop().await;
}

#[tokio::test]
async fn the_sqlite_databases_of_an_image_are_reported() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("tool", &[("buildah", BUILDAH)]);
    let dockerfile = format!("{DOCKERFILE}WORKDIR /srv\n");
    let token = format!("{ENV_DIR}/API_TOKEN");
    let source = tar(&[
        ("docker/Dockerfile", &dockerfile),
        (&token, "s3cret"),
        ("app.py", "sqlite3.connect('notes.db')"),
    ]);
    let config = config(&mut fixture);
    let done = fixture.build_with(config, source).await.ok();
    let findings = controller_api::BuildFinding::from_report(&done.err);
    assert_eq!(findings.len(), 1, "{}", done.err);
    assert_eq!(findings[0].paths, ["/srv/notes.db"]);
    fixture.stop().await;
}

/// The disk that a host gives to an app's builds. A real host also discards one that has no `keep` file.
struct HostDisk(tempfile::TempDir);

impl HostDisk {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        mount("disk", dir.path(), "tmpfs", MountFlags::empty(), Some(c"size=1m")).unwrap();
        Self(dir)
    }

    /// Returns how many builds the storage has seen at each run of buildah, and whether the build succeeded.
    async fn build(&self, fixture: &mut Fixture, mode: &str) -> (Vec<u32>, bool) {
        let mut config = config(fixture);
        config.dockerfile.as_mut().unwrap().storage = self.0.path().to_owned();
        let [token, mode_file] = ["API_TOKEN", "MODE"].map(|name| format!("{ENV_DIR}/{name}"));
        let files = [("docker/Dockerfile", DOCKERFILE), (&token, "s3cret"), (&mode_file, mode)];
        let done = fixture.build_with(config, tar(&files)).await;
        let count =
            |line: &str| line.trim().strip_prefix("build ")?.split(' ').next()?.parse().ok();
        (done.out.lines().filter_map(count).collect(), done.result.is_ok())
    }

    fn entries(&self) -> Vec<String> {
        let entries = fs::read_dir(self.0.path()).unwrap();
        let mut names =
            Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
        names.sort();
        names
    }
}

impl Drop for HostDisk {
    fn drop(&mut self) {
        unmount(self.0.path(), UnmountFlags::DETACH).unwrap();
    }
}

#[tokio::test]
async fn storage_is_reused_unless_it_is_incomplete_damaged_or_too_large() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("tool", &[("buildah", BUILDAH)]);
    let disk = HostDisk::new();
    for (mode, counts, succeeds, is_kept) in [
        ("test", &[1][..], true, true),
        ("broken", &[2], false, true),
        ("killed", &[3], false, false),
        ("test", &[1], true, true),
        ("damaged", &[2, 1], true, true),
        ("full", &[2, 1], false, false),
        ("large", &[1], true, false),
        ("test", &[1], true, true),
    ] {
        assert_eq!(disk.build(&mut fixture, mode).await, (counts.to_vec(), succeeds), "{mode}");
        if is_kept {
            assert_eq!(disk.entries(), ["keep", "storage"], "{mode}");
        } else {
            assert!(!disk.entries().contains(&"keep".to_owned()), "{mode}");
        }
    }
    assert_eq!(fixture.fakes.puts.lock().unwrap().len(), 1, "only the generation is uploaded");
    fixture.stop().await;
}

#[tokio::test]
async fn clearing_or_replacing_the_blob_invalidates_storage_on_every_host() {
    let mut fixture = Fixture::with_compile("mkdir -p $2/storage; echo 41 >$2/storage/count").await;
    let blob = format!("/{APP}-cache.tgz");
    let disks = [HostDisk::new(), HostDisk::new()];
    // An archive of an earlier version is replaced.
    fixture.fakes.blobs.lock().unwrap().insert(blob.clone(), vec![0x28; 1 << 20].into());
    fixture.built_in_buildpack("tool", &[("buildah", BUILDAH)]);
    let expect = async |fixture: &mut Fixture, count: u32| {
        for disk in &disks {
            assert_eq!(disk.build(fixture, "test").await, (vec![count], true));
        }
    };
    expect(&mut fixture, 1).await;
    assert!(fixture.fakes.blob(&blob).unwrap().len() < 100);
    expect(&mut fixture, 2).await;
    fixture.fakes.blobs.lock().unwrap().remove(&blob);
    expect(&mut fixture, 1).await;
    fixture.build(&[("a", "")]).await.ok();
    expect(&mut fixture, 1).await;
    fixture.stop().await;
}

const UNAVAILABLE_BUILDAH: &str = r#"
mkdir -p "$2"
case " $* " in *" build "*) ;; *) exit 0 ;; esac
[ ! -e "$2/failed" ] || exit 0
touch "$2/failed"
echo 'Error: reading blob sha256:0: fetching blob: received unexpected HTTP status: 503 Service Unavailable' >&2
exit 125
"#;

#[tokio::test]
async fn a_build_is_repeated_after_a_server_error_of_a_registry() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("tool", &[("buildah", UNAVAILABLE_BUILDAH)]);
    let config = config(&mut fixture);
    let out = fixture.build_with(config, tar(&[("docker/Dockerfile", "FROM a\n")])).await.ok().out;
    assert_eq!(out.matches("The registry is unavailable").count(), 1, "{out}");
    fixture.stop().await;
}

const SHOWING_BUILDAH: &str = r#"
mkdir -p "$2"
case " $* " in *" build "*) ;; *) exit 0 ;; esac
last=
for word; do
    case $last in --file | --registries-conf | --build-arg-file | --authfile) cat "$word"; echo ;; esac
    case $word in
    --volume=*) IFS=: read -r source target _ <<<"${word#--volume=}"; echo "$target: $(grep . "$source")" ;;
    --secret=*) echo "${word%%,*}: $(cat "${word##*src=}")" ;;
    esac
    last=$word
done
if grep -qs private "$word/Dockerfile"; then
    echo 'Error: initializing source docker://private/base:1: unauthorized' >&2; exit 125
fi
"#;

#[tokio::test]
async fn pulls_trust_the_cluster_and_arguments_are_not_settings() {
    let mut fixture = Fixture::new().await;
    let buildah = format!("grep cluster \"$SSL_CERT_FILE\"\n{SHOWING_BUILDAH}");
    fixture.built_in_buildpack("tool", &[("buildah", &buildah)]);
    fixture.set("CLUSTER_CA_CERT", "the cluster's CA");
    let config = config(&mut fixture);
    let argument = format!("{ENV_DIR}/FLYNN_BUILD_ARG_PROJECT_PATH");
    let source = tar(&[("docker/Dockerfile", "FROM a\nARG PROJECT_PATH\n"), (&argument, "src")]);
    let out = fixture.build_with(config, source).await.ok().out;
    assert!(out.contains("the cluster's CA") && out.contains("PROJECT_PATH=src"), "{out}");
    assert!(!out.contains("SSL_CERT_FILE"), "commands keep their image's certificates: {out}");
    fixture.stop().await;
}

#[tokio::test]
async fn commands_get_the_certificates_and_registries_of_the_operator() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("tool", &[("buildah", SHOWING_BUILDAH)]);
    fixture.set("BUILD_CA_BUNDLE", "a certificate");
    fixture.set("BUILD_ENV_PIP_INDEX_URL", "http://mirror/simple");
    fixture.set("BUILD_ENV_DOCKER_HUB_MIRROR", "http://images.test:5000/hub/");
    let config = config(&mut fixture);
    let source = tar(&[("docker/Dockerfile", "FROM python:3\nRUN pip install flask\n")]);
    let out = fixture.build_with(config, source).await.ok().out;
    for text in [
        "FROM python:3\n       ARG SSL_CERT_FILE PIP_CERT",
        "SSL_CA_CERT_FILE PIP_INDEX_URL\n       RUN pip install flask",
        " SSL_CERT_FILE=/run/ca-certificates.crt",
        "/run/ca-certificates.crt: a certificate",
        "location = \"images.test:5000/hub\"\n       insecure = true",
        " PIP_INDEX_URL=http://mirror/simple",
    ] {
        assert!(out.contains(text), "{text} is not in {out}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn secrets_and_logins_are_the_apps_variables() {
    let mut fixture = Fixture::new().await;
    fixture.built_in_buildpack("tool", &[("buildah", SHOWING_BUILDAH)]);
    let [context, login, npmrc] = ["DOCKERFILE_CONTEXT", "BUILD_REGISTRY_AUTH", "NPMRC"]
        .map(|name| format!("{ENV_DIR}/{name}"));
    let dockerfile =
        ("docker/Dockerfile", "FROM private/base:1\nRUN --mount=type=secret,id=npmrc npm ci\n");
    let source = tar(&[
        dockerfile,
        (&context, "docker"),
        (&login, "me:pw@docker.io"),
        (&npmrc, "s3cret-value"),
    ]);
    let config = config(&mut fixture);
    let done = fixture.build_with(config, source).await;
    for text in [r#"{"auths":{"docker.io":{"auth":"bWU6cHc="}}}"#, "--secret=id=NPMRC: $NPMRC"] {
        assert!(done.out.contains(text), "{text} is not in {}", done.out);
    }
    assert!(done.err.contains("flynn env set BUILD_REGISTRY_AUTH="), "{}", done.err);
    fixture.stop().await;
}

#[tokio::test]
async fn a_compose_project_is_told_how_to_build_its_service() {
    let mut fixture = Fixture::new().await;
    let done = fixture.build(&[("compose.yaml", ""), ("web/Dockerfile", "FROM scratch")]).await;
    let (error, _) = done.failure();
    assert!(
        error.contains("compose.yaml is not read") && error.contains("PROJECT_PATH=web"),
        "{error}"
    );
    fixture.stop().await;
}

#[tokio::test]
async fn herokus_url_in_a_list_means_the_built_in_buildpack() {
    let mut fixture = Fixture::with_compile("echo built in").await;
    let list = "https://github.com/heroku/heroku-buildpack-test.git\r\n";
    assert!(fixture.build(&[(".buildpacks", list)]).await.ok().out.contains("built in"));
    fixture.stop().await;
}

#[tokio::test]
async fn a_missing_dockerfile_is_reported() {
    let mut fixture = Fixture::new().await;
    let config = config(&mut fixture);
    let done = fixture.build_with(config, tar(&[("main.go", "package main")])).await;
    let (error, _) = done.failure();
    assert!(error.contains("no docker/Dockerfile") && error.contains("main.go"), "{error}");
    fixture.stop().await;
}
