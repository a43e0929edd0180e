//! Chromium with a warm cache shows each release of apps that leave caching to their framework's defaults. This needs
//! the package registries.

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, on_platform, until};

use crate::examples::{Example, configure_git};

const VISIT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../browser/visit.js");

const PACKAGE: &str = r#"{
  "name": "vite-express", "private": true, "type": "module", "engines": { "node": "22.x" },
  "scripts": { "build": "vite build", "start": "node server.js" },
  "dependencies": { "express": "4.21.2" }, "devDependencies": { "vite": "8.4.6" }
}"#;
const EXPRESS: &str = r#"import express from "express";
express().use(express.static("dist")).listen(process.env.PORT);"#;
const FASTAPI: &str = r#"from fastapi import FastAPI
from fastapi.staticfiles import StaticFiles

app = FastAPI()
app.mount("/", StaticFiles(directory="static", html=True))
"#;
const MANAGE: &str = r#"import os
from django.core.management import execute_from_command_line

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
execute_from_command_line()
"#;
const DJANGO: &str = r#"from django.http import HttpResponse
from django.urls import path

SECRET_KEY = "test"
INSTALLED_APPS = ["django.contrib.staticfiles"]
MIDDLEWARE = ["django.middleware.http.ConditionalGetMiddleware"]
STATIC_URL = "/static/"
STATICFILES_DIRS = ["static"]
ROOT_URLCONF = "settings"
urlpatterns = [path("", lambda request: HttpResponse('<body><script src="/static/main.js"></script>'))]
"#;
const PAGE: &str = r#"<!doctype html><body><script type="module" src="/main.js"></script></body>"#;

#[test]
fn chromium_shows_a_push_and_a_rollback_with_a_warm_cache() {
    on_platform("visitors1", async |platform| {
        configure_git(&platform)?;

        // The page names its script by a hash, so it changes in every release and keeps its size.
        let vite = Example::with_app_name(&platform, "hello", "vite")?;
        let files = [("package.json", PACKAGE), ("server.js", EXPRESS), ("index.html", PAGE)];
        check_releases(&platform, &vite, &files, "main.js").await?;

        // Without `Cache-Control`, the browser derives a file's lifetime from its age.
        let fastapi = Example::with_app_name(&platform, "hello", "fastapi")?;
        fastapi.git(&platform, &["rm", "-r", "."])?;
        let requirements = ("requirements.txt", "fastapi==0.170.12\nuvicorn\n");
        let files = [requirements, ("main.py", FASTAPI), ("static/index.html", PAGE)];
        check_releases(&platform, &fastapi, &files, "static/main.js").await?;

        // Django sends no `ETag` with static files.
        let django = Example::with_app_name(&platform, "hello", "django")?;
        django.git(&platform, &["rm", "-r", "."])?;
        let requirements = ("requirements.txt", "django~=5.2.0\n");
        let files = [requirements, ("manage.py", MANAGE), ("settings.py", DJANGO)];
        check_releases(&platform, &django, &files, "static/main.js").await
    });
}

async fn check_releases(
    platform: &Platform,
    app: &Example,
    files: &[(&str, &str)],
    script: &str,
) -> anyhow::Result<()> {
    app.push_files(platform, &[files, &[(script, "document.body.append('old')")]].concat())?;
    until_shown(platform, app, "old").await?;

    app.push_files(platform, &[(script, "document.body.append('new')")])?;
    until_shown(platform, app, "new").await?;

    app.flynn(platform, &["release", "rollback", "-y"])?;
    until_shown(platform, app, "old").await
}

/// Visits the app until it shows the text, and has its page in the browser's cache.
async fn until_shown(platform: &Platform, app: &Example, text: &str) -> anyhow::Result<()> {
    let expected = format!("{text} (cached)");
    let mut last = String::new();
    let shown = until("the browser shows the release", async || {
        last = visit(platform, app).unwrap_or_else(|error| format!("{error:#}"));
        last == expected
    });
    let shown = shown.await;
    shown.with_context(|| format!("{}: expected {expected:?}, got {last:?}", app.url()))
}

fn visit(platform: &Platform, app: &Example) -> anyhow::Result<String> {
    let modules = std::env::var_os("FLYNN_TEST_NODE_MODULES");
    let modules =
        modules.context("set FLYNN_TEST_NODE_MODULES=$(script/fetch/browser-packages)")?;
    let profile = platform.home().join("chromium");
    let mut node = app.command(platform, "node", &[VISIT, &profile.to_string_lossy(), &app.url()]);

    let output = node.env("NODE_PATH", modules).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
