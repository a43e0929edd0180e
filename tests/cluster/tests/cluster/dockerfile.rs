//! A Dockerfile that is pushed: built in a job of its own, stored as an image, deployed as any push. No test
//! reaches a public registry, so everything is made from scratch with one static program.

use anyhow::ensure;
use cluster_tests::{Platform, on_host, on_platform, until};
use host_api::Profile;

use crate::examples::{Example, configure_git};

const DOCKERFILE: &str = r#"
FROM scratch AS build
ARG API_TOKEN
ARG SOURCE_VERSION
COPY test-apps /bin/test-apps
COPY README.md /tmp/
RUN ["/bin/test-apps", "probe"]
RUN ["/bin/test-apps", "write", "/version", "built by a command"]
ENV TOKEN=$API_TOKEN
COPY notes/$API_TOKEN.txt /notes

FROM scratch
COPY --from=build /bin/test-apps /bin/test-apps
COPY --from=build /version /version
ENV VERSION=2
EXPOSE 9000
USER 1234
CMD ["/bin/test-apps", "webapp"]
ARG SOURCE_VERSION
ENV COMMIT=$SOURCE_VERSION
"#;
const TOKEN: &str = "s3cret-value";

#[test]
fn dockerfile_push_deploys() {
    on_platform("dockerfi1", async |platform| {
        configure_git(&platform)?;
        let example = Example::new(&platform, "dockerfile")?;
        let program = cluster_tests::binaries()?.join("test-apps");
        std::fs::copy(program, example.dir().join("test-apps"))?;
        std::fs::write(example.dir().join("Dockerfile"), DOCKERFILE)?;
        let push = |message: &str| {
            example.git(&platform, &["add", "-A"])?;
            example.git(&platform, &["commit", "-q", "--allow-empty", "-m", message])?;
            example.git(&platform, &["push", "flynn", "main"])
        };

        // A step that fails is named, with no value of a secret.
        example.flynn(&platform, &["env", "set", &format!("API_TOKEN={TOKEN}")])?;
        let refused = format!("{:?}", push("without the notes").unwrap_err());
        ensure!(refused.contains("notes/$API_TOKEN.txt"), "{refused}");
        ensure!(refused.contains("the build of Dockerfile failed"), "{refused}");
        ensure!(!refused.contains(TOKEN), "{refused}");

        std::fs::create_dir(example.dir().join("notes"))?;
        std::fs::write(example.dir().join(format!("notes/{TOKEN}.txt")), "notes")?;
        let output = push("with the notes")?;
        for text in [
            "Using the Dockerfile. To use a buildpack instead",
            "COPY --from=build /version /version",
            // The program of the first build is still there.
            "Using cache",
            "=====> Scaling initial release to web=1",
            "=====> Application deployed",
            // `RUN` steps are as confined as apps.
            "mount refused",
            "mknod refused",
            "ptrace refused",
        ] {
            ensure!(output.contains(text), "{text} is not in {output}");
        }
        ensure!(!output.contains(TOKEN), "{output}");
        example.until_page(&platform, "Hello from Flynn on port").await?;
        let written = ["run", "--", "/bin/test-apps", "read", "/version"];
        ensure!(example.flynn(&platform, &written)?.contains("built by a command"));

        let since = platform.sql("blobstore", "SELECT now()")?;
        let output = push("nothing new")?;
        let stored = format!(
            "SELECT name, size FROM files WHERE created_at > '{since}' AND size > 100000 AND name !~ '^/repos/'"
        );
        let stored = platform.sql("blobstore", &stored)?;
        ensure!(stored.is_empty(), "unchanged data was uploaded again: {stored}");
        ensure!(output.matches("Using cache").count() >= 5, "{output}");
        let commit = example.git(&platform, &["rev-parse", "HEAD"])?;
        let env = ["run", "--", "/bin/test-apps", "read", "/proc/self/environ"];
        let env = example.flynn(&platform, &env)?;
        ensure!(env.contains(&format!("COMMIT={}", commit.trim())), "an old argument: {env}");
        caches_are_cleared_and_deleted(&platform, &example, push).await
    });
}

async fn caches_are_cleared_and_deleted(
    platform: &Platform,
    example: &Example,
    push: impl Fn(&str) -> anyhow::Result<String>,
) -> anyhow::Result<()> {
    let directory = platform.node.data_dir().join("build-caches");
    let caches = || std::fs::read_dir(&directory).map_or(0, Iterator::count);
    until("the host has the cache", async || caches() == 1).await?;
    example.flynn(platform, &["build", "clear-cache"])?;
    ensure!(caches() == 0, "the cleared cache is still on the host");
    let output = push("without the cache")?;
    ensure!(!output.contains("Using cache"), "{output}");
    until("the host has a new cache", async || caches() == 1).await?;
    example.flynn(platform, &["delete", "-y"])?;
    ensure!(caches() == 0, "the cache of a deleted app is still on the host");
    Ok(())
}

const BUILDKIT_DOCKERFILE: &str = r#"# syntax=docker/dockerfile:1
FROM scratch AS Base
ARG GOOGLE_CLIENT_ID GOOGLE_KEY
ENV CLIENT=$GOOGLE_CLIENT_ID KEY=$GOOGLE_KEY
COPY --link --chmod=u+x test-apps /bin/
COPY --parents packages/*/list /app/
RUN --mount=type=secret,id=npmrc,required ["/bin/test-apps", "read", "/run/secrets/npmrc"]
RUN --mount=target=/source,rw=true ["/bin/test-apps", "write", "/source/new", "discarded"]

FROM base AS test
RUN --security=insecure ["/bin/test-apps", "probe"]

FROM base
"#;

/// What buildah lacks is translated, and an image without a server or a shell runs its worker.
#[test]
fn buildkit_features_and_workers_deploy() {
    on_platform("dockerfi2", async |platform| {
        configure_git(&platform)?;
        let example = Example::with_app_name(&platform, "dockerfile", "buildkit")?;
        let program = std::fs::read(cluster_tests::binaries()?.join("test-apps"))?;
        std::fs::create_dir_all(example.dir().join("packages/a"))?;
        for (name, bytes) in [
            ("test-apps", &program[..]),
            ("Dockerfile", BUILDKIT_DOCKERFILE.replace('\n', "\r\n").as_bytes()),
            ("Procfile", b"worker: /bin/test-apps omni\n"),
            ("packages/a/list", b"listed"),
        ] {
            std::fs::write(example.dir().join(name), bytes)?;
        }
        let variables = ["GOOGLE_CLIENT_ID=id", "GOOGLE_KEY=one\ntwo", "NPMRC=s3cret-value"];
        example.flynn(&platform, &[&["env", "set"][..], &variables].concat())?;
        example.git(&platform, &["add", "-A"])?;
        example.git(&platform, &["commit", "-q", "-m", "build"])?;
        let output = example.git(&platform, &["push", "flynn", "main"])?;
        for text in ["$NPMRC", "Scaling initial release to worker=1", "Application deployed"] {
            ensure!(output.contains(text), "{text} is not in {output}");
        }
        ensure!(!output.contains("s3cret-value") && !output.contains("not consumed"), "{output}");
        let read = |path| example.flynn(&platform, &["run", "--", "/bin/test-apps", "read", path]);
        ensure!(read("/app/packages/a/list")?.contains("listed"));
        let env = read("/proc/self/environ")?;
        ensure!(env.contains("\0CLIENT=id") || env.starts_with("CLIENT=id"), "{env}");
        ensure!(env.contains("\0KEY=one\ntwo"), "{env}");
        example.flynn(&platform, &["scale", "worker=0"])?;
        Ok(())
    });
}

#[test]
fn only_builds_may_mount() {
    on_host("mounts", async |node| {
        let run = async |partition: &str| {
            let mut job = node.job(&["probe"]).await?;
            job.job.profiles = vec![Profile::Build];
            job.job.partition = partition.to_owned();
            node.run(&job).await
        };
        for partition in ["", "user", "system"] {
            let refused = run(partition).await;
            ensure!(refused.is_err(), "a job of partition {partition:?} has the profile");
        }
        let text = run("background").await?.text();
        let allowed: Vec<_> = text.lines().filter(|line| !line.ends_with(" refused")).collect();
        ensure!(
            allowed == ["mount ALLOWED", "unshare-mount ALLOWED", "hostname ALLOWED"],
            "{text}"
        );
        Ok(())
    });
}
