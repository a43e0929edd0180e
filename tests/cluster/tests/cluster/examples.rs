//! The examples, pushed as their READMEs say. These tests need package registries.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_platform, until};

/// A copy of an example that is a repository, with an app of the example's name.
pub(crate) struct Example {
    name: &'static str,
    dir: PathBuf,
    home: PathBuf,
}

impl Example {
    pub(crate) fn new(platform: &Platform, name: &'static str) -> anyhow::Result<Self> {
        Self::with_app_name(platform, name, name)
    }

    pub(crate) fn with_app_name(
        platform: &Platform,
        directory: &str,
        name: &'static str,
    ) -> anyhow::Result<Self> {
        let home = platform.home().to_owned();
        let example = Self { name, dir: home.join(name), home };
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(directory);
        let copied = Command::new("cp").arg("-r").arg(&source).arg(&example.dir).status()?;
        ensure!(copied.success(), "cannot copy {}", source.display());
        for arguments in [
            &["init", "-q", "-b", "main"][..],
            &["config", "user.name", "Person"],
            &["config", "user.email", "person@example.test"],
            &["add", "-A"],
            &["commit", "-q", "-m", name],
        ] {
            example.git(platform, arguments)?;
        }
        example.flynn(platform, &["create", name])?;
        Ok(example)
    }

    /// A clone of the repository that the platform has of an app.
    pub(crate) fn clone_app(platform: &Platform, name: &'static str) -> anyhow::Result<Self> {
        let home = platform.home().to_owned();
        let clone = Self { name, dir: home.join(name), home };
        std::fs::create_dir(&clone.dir)?;
        let url = format!("https://git.{DOMAIN}/{name}.git");
        let developer = ["--config=user.name=Person", "--config=user.email=person@example.test"];
        clone.git(platform, &["clone", "--origin=flynn", developer[0], developer[1], &url, "."])?;
        Ok(clone)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}.{DOMAIN}/", self.name)
    }

    /// The `flynn` command in the working copy, which knows the app by its remote.
    pub(crate) fn flynn(&self, platform: &Platform, words: &[&str]) -> anyhow::Result<String> {
        let program = cluster_tests::binaries()?.join("flynn");
        self.run(platform, &program.to_string_lossy(), words)
    }

    /// A command in the working copy, to be started by the caller.
    pub(crate) fn command(&self, platform: &Platform, program: &str, words: &[&str]) -> Command {
        let mut command = platform.node.host.command("env");
        command.arg("-C").arg(&self.dir).arg(program).args(words).stdin(Stdio::null());
        command.env("HOME", &self.home).env("FLYNNRC", self.home.join("flynnrc"));
        // This variable would override the CA that `flynn cluster add` configured for git.
        command.env_remove("GIT_SSL_CAINFO").env("GIT_TERMINAL_PROMPT", "0");
        command
    }

    fn run(&self, platform: &Platform, program: &str, words: &[&str]) -> anyhow::Result<String> {
        let done = self.command(platform, program, words).output()?;
        let output = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
        if !done.status.success() {
            return Err(
                anyhow::anyhow!("{program} {words:?}: {output}").context(platform.node.log())
            );
        }
        Ok(output.into_owned())
    }

    /// Runs git. A push is repeated once if its build could not reach a package registry, which the tests do not
    /// control.
    pub(crate) fn git(&self, platform: &Platform, words: &[&str]) -> anyhow::Result<String> {
        let is_network_error = |error: &anyhow::Error| {
            let output = error.root_cause().to_string();
            [
                "network connectivity",
                "failure in name resolution",
                "Could not resolve host",
                "EAI_AGAIN",
                "error sending request",
                "no reachable source has it",
                "Could not transfer artifact",
                "spurious network error",
            ]
            .iter()
            .any(|text| output.contains(text))
        };
        match self.run(platform, "git", words) {
            Err(error) if is_network_error(&error) => self.run(platform, "git", words),
            result => result,
        }
    }

    /// Writes files, commits and pushes them, and returns the output of the successful deployment.
    pub(crate) fn push_files(
        &self,
        platform: &Platform,
        files: &[(&str, &str)],
    ) -> anyhow::Result<String> {
        for (name, text) in files {
            let path = self.dir.join(name);
            std::fs::create_dir_all(path.parent().unwrap_or(&self.dir))?;
            std::fs::write(path, text)?;
        }
        self.git(platform, &["add", "-A"])?;
        self.git(platform, &["commit", "-q", "-m", "change"])?;
        let output = self.git(platform, &["push", "flynn", "main"])?;
        ensure!(output.contains("=====> Application deployed"), "{output}");
        Ok(output)
    }

    pub(crate) async fn until_page(&self, platform: &Platform, text: &str) -> anyhow::Result<()> {
        let url = self.url();
        let mut last = String::new();
        let shown = until("the page of the example", async || {
            last = platform.fetch(&url).unwrap_or_else(|error| error.to_string());
            last.contains(text)
        });
        let shown = shown.await;
        shown.with_context(|| format!("{text} is not in {last}\n{}", platform.node.log()))
    }
}

/// Adds the cluster for git too.
pub(crate) fn configure_git(platform: &Platform) -> anyhow::Result<()> {
    let line = platform.bootstrap_output.lines().find(|line| line.starts_with("flynn cluster add"));
    let line = line.with_context(|| format!("no cluster add in {}", platform.bootstrap_output))?;
    let words: Vec<_> = line.split(' ').skip(3).collect();
    platform.flynn(&[&["cluster", "add", "--force"], &words[..]].concat()).map(drop)
}

#[test]
fn examples_build_and_deploy() {
    on_platform("examples1", async |platform| {
        configure_git(&platform)?;
        deploy_node(&platform).await?;
        deploy(&platform, "static", "This page is a file.").await?;
        deploy(&platform, "procfile", "Hello from Flynn").await?;
        let hits = Example::new(&platform, "hits")?;
        hits.flynn(&platform, &["resource", "add", "postgres"])?;
        push_twice(&platform, &hits, "Hits = ").await.map(drop)
    });
}

#[test]
fn ruby_and_php_apps_deploy_with_local_packages() {
    on_platform("examples4", async |platform| {
        configure_git(&platform)?;
        deploy_ruby(&platform).await?;
        deploy_php(&platform).await
    });
}

/// Pushes an example unchanged, and checks that it uses the platform's runtime if it needs one.
pub(crate) async fn deploy(
    platform: &Platform,
    name: &'static str,
    text: &str,
) -> anyhow::Result<()> {
    let output = push_twice(platform, &Example::new(platform, name)?, text).await.context(name)?;
    let has_runtime = !["static", "procfile"].contains(&name);
    ensure!(output.contains("Using cached ") == has_runtime, "{output}");
    Ok(())
}

/// The second build runs tools from the layers of the first. Returns the output of the first push.
#[expect(clippy::print_stdout, reason = "the log reports the timings")]
pub(crate) async fn push_twice(
    platform: &Platform,
    example: &Example,
    text: &str,
) -> anyhow::Result<String> {
    let mut outputs = Vec::new();
    for push in ["first", "second"] {
        example.git(platform, &["commit", "-q", "--allow-empty", "-m", push])?;
        let started = Instant::now();
        let output = example.git(platform, &["push", "flynn", "main"])?;
        ensure!(output.contains("=====> Application deployed"), "{output}");
        println!("{}, {push} push: {:.1?}", example.name, started.elapsed());
        example.until_page(platform, text).await?;
        outputs.push(output);
    }
    Ok(outputs.remove(0))
}

async fn deploy_node(platform: &Platform) -> anyhow::Result<()> {
    let example = Example::new(platform, "hello")?;
    let output = example.git(platform, &["push", "flynn", "main"])?;
    for text in [
        "-----> Node.js app detected",
        "Procfile declares types -> web, clock",
        "Using the shared runtime node 22.",
        "=====> Application deployed",
    ] {
        ensure!(output.contains(text), "{text} is not in {output}");
    }
    example.until_page(platform, "Hello from Flynn on port 8080").await?;
    let version = platform.flynn(&["-a", "hello", "run", "node", "--version"])?;
    ensure!(version.starts_with("v22."), "{version}");
    let quoted = ["-a", "hello", "run", "bash", "-c", "echo \"it's $HOME\""];
    ensure!(platform.flynn(&quoted)?.trim() == "it's /app");

    // The second build gets the runtime from the blob store.
    example.git(platform, &["commit", "-q", "--allow-empty", "-m", "again"])?;
    let output = example.git(platform, &["push", "flynn", "main"])?;
    ensure!(output.contains("Using cached Node.js"), "{output}");
    ensure!(output.contains("=====> Application deployed"), "{output}");
    example.until_page(platform, "Hello from Flynn on port 8080").await?;

    check_shared_runtime(platform)
}

/// A new app gets the platform's Node.js, even after another app's build has recorded its own for the same request.
/// Global packages go into the slug instead of the runtime.
fn check_shared_runtime(platform: &Platform) -> anyhow::Result<()> {
    let changer = Example::with_app_name(platform, "hello", "changer")?;
    let package = r#"{"engines": {"node": "22.x"}, "scripts": {"build": "bash change.sh"}}"#;
    let script = r#"set -e
        if touch "$(echo /runtimes/node/*)/changed"; then exit 1; fi
        npm install --global --install-links ./tool
        corepack enable
        command -v yarn
        mkdir /runtimes/node/22.999.0-official
        touch /runtimes/node/22.999.0-official/changed
        echo node 22.999.0-official >>/runtimes/used
        for record in /tmp/cache/runtimes/node-*; do echo 22.999.0-official >"$record"; done"#;
    let files = [
        ("package.json", package),
        ("change.sh", script),
        ("Procfile", "job: true"),
        ("tool/package.json", r#"{"name": "tool", "version": "1.0.0", "bin": "tool.sh"}"#),
        ("tool/tool.sh", "#!/bin/sh\necho the global tool\n"),
    ];
    changer.push_files(platform, &files)?;
    ensure!(changer.flynn(platform, &["run", "tool"])?.contains("the global tool"));
    let find = ["run", "find", "/runtimes", "-maxdepth", "3", "-name", "changed"];
    ensure!(changer.flynn(platform, &find)?.contains("/changed"));

    let second = Example::with_app_name(platform, "hello", "neighbour")?;
    let output = second.push_files(platform, &[("Procfile", "job: true")])?;
    ensure!(output.contains("Using cached Node.js 22."), "{output}");
    ensure!(!output.contains("Downloading") && !output.contains("for all apps"), "{output}");
    let changed = second.flynn(platform, &find)?;
    ensure!(changed.trim().is_empty(), "{changed}");
    Ok(())
}

/// The Ruby example with a gem from the repository, because not every machine reaches rubygems.org.
async fn deploy_ruby(platform: &Platform) -> anyhow::Result<()> {
    let example = Example::new(platform, "ruby")?;
    let gemspec = r#"Gem::Specification.new("tiny", "1") { |it| it.summary = it.author = "-" }"#;
    let server = r#"require "socket"
        def serve(text)
          Socket.tcp_server_loop("0.0.0.0", ENV["PORT"]) do |client|
            client.each_line.find { |line| line == "\r\n" }
            client.write("HTTP/1.0 200 OK\r\n\r\n", text)
          rescue SystemCallError
          ensure
            client.close
          end
        end"#;
    let files = [
        ("Gemfile", "ruby \"~> 3.3\"\ngem \"tiny\", path: \"tiny\"\n"),
        ("tiny/tiny.gemspec", gemspec),
        ("tiny/lib/tiny.rb", server),
        ("app.rb", r#"require "tiny"; serve "Hello from Ruby #{RUBY_VERSION}""#),
    ];
    example.push_files(platform, &files)?;
    example.until_page(platform, "Hello from Ruby 3.3").await
}

/// The PHP example with a package from the repository instead of Packagist, and an extension, behind both servers.
async fn deploy_php(platform: &Platform) -> anyhow::Result<()> {
    let example = Example::new(platform, "php")?;
    let composer = r#"{"require": {"ext-redis": "*", "local/markdown": "1"},
        "repositories": [{"packagist.org": false}, {"type": "path", "url": "markdown"}]}"#;
    let package = r#"{"name": "local/markdown", "version": "1", "autoload": {"classmap": ["."]}}"#;
    let class = r#"<?php class Parsedown { function text($text) {
        foreach (['a', 'b', 'c'] as $name) setcookie($name, str_repeat('x', 3800));
        return "$text, " . get_class(new Redis()) . ", $_SERVER[SERVER_SOFTWARE]"; } }"#;
    let files = [
        ("composer.json", composer),
        ("markdown/composer.json", package),
        ("markdown/Parsedown.php", class),
        ("public/private/.htaccess", "Require all denied\r\n"),
        ("public/private/data.csv", "customer list"),
    ];
    example.push_files(platform, &files)?;
    example.until_page(platform, ", Redis, Apache").await?;
    let page = platform.fetch(&format!("{}private/data.csv", example.url()));
    let page = page.unwrap_or_else(|error| format!("{error:#}"));
    ensure!(page.contains("error: 403") && !page.contains("customer list"), "{page}");

    let files = [
        ("Procfile", "web: vendor/bin/heroku-php-nginx -C site.conf public/"),
        ("site.conf", "location / { try_files $uri /index.php?$query_string; }"),
    ];
    example.flynn(platform, &["consent", "add", "public-site"])?;
    let output = example.push_files(platform, &files)?;
    ensure!(output.contains("Ignoring public/private/.htaccess"), "{output}");
    example.until_page(platform, ", Redis, nginx").await?;
    // The job exits if the web server does.
    let broken = example.flynn(platform, &["run", "heroku-php-nginx", "-C", "composer.json"]);
    let error = format!("{:#}", broken.err().context("nginx accepted an invalid file")?);
    ensure!(error.contains("nginx exited"), "{error}");
    Ok(())
}
