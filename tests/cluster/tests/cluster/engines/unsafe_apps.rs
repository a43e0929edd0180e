//! Apps that version 0.6.0 deploys in a state that is now refused. An update keeps them serving, and `doctor` lists each.

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, binaries, retry};
use serde_json::Value;

use crate::compose::DOCKERFILE;
use crate::examples::Example;

const DJANGO: [(&str, &str); 7] = [
    ("requirements.txt", "django==5.2.20\ngunicorn==27.0.1\n"),
    ("Procfile", "web: gunicorn --bind 0.0.0.0:$PORT project.wsgi\n"),
    ("manage.py", MANAGE),
    ("project/__init__.py", ""),
    ("project/settings.py", SETTINGS),
    ("project/urls.py", URLS),
    ("project/wsgi.py", WSGI),
];
const MANAGE: &str = "import os
from django.core.management import execute_from_command_line
os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'project.settings')
execute_from_command_line()
";
const SETTINGS: &str = "SECRET_KEY = 'django-insecure-test'
DEBUG = True
ALLOWED_HOSTS = ['*']
ROOT_URLCONF = 'project.urls'
INSTALLED_APPS = ['django.contrib.staticfiles']
STATIC_URL, STATIC_ROOT = '/static/', 'staticfiles'
DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db.sqlite3'}}
";
const URLS: &str = "from django.http import HttpResponse
from django.urls import path
urlpatterns = [path('', lambda request: HttpResponse('Hello from Django'))]
";
const WSGI: &str = "import os
from django.core.wsgi import get_wsgi_application
os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'project.settings')
application = get_wsgi_application()
";
const SITE: [(&str, &str); 2] =
    [("static.json", r#"{"basic_auth": true}"#), ("public_html/index.html", "For staff only")];
const PROJECT: &str = r#"
services:
  web:
    build: .
    command: webapp
    environment: {PORT: 8000}
    ports: ["8000:8000"]
    networks: [back]
networks:
  back: {internal: true}
"#;

/// Each open name in the cluster's domain, and a part of its page.
const PAGES: [(&str, &str); 6] = [
    ("old-django", "Hello from Django"),
    ("old-site", "For staff only"),
    ("old-gap", "Hello from Flynn"),
    ("old-bypass", "Hello from Flynn"),
    ("old-split", "Hello from Flynn"),
    ("internal-web", "on port 8000"),
];
/// Each app, and a part of its finding.
const FINDINGS: [(&str, &str); 9] = [
    ("old-django", "deletes its SQLite database"),
    ("old-django", "built with Django's DEBUG"),
    ("old-django", "SECRET_KEY is in its repository"),
    ("old-site", "ignores basic_auth in static.json"),
    ("old-gap", "serves its pages to everybody"),
    ("old-site", "bypasses the restrictions of another app's route"),
    ("old-split", "each web job has its own volume at /data"),
    ("old-split", "run without the volume web:/data"),
    ("internal-web", "has only internal networks, but its ports are public"),
];

/// Needs the cluster and the client of version 0.6.0.
pub(super) async fn deploy(platform: &Platform) -> anyhow::Result<()> {
    Example::with_app_name(platform, "python", "old-django")?.push_files(platform, &DJANGO)?;
    let site = Example::with_app_name(platform, "static", "old-site")?;
    site.push_files(platform, &SITE)?;

    let gap = Example::with_app_name(platform, "procfile", "old-gap")?;
    gap.git(platform, &["push", "flynn", "main"])?;
    gap.flynn(platform, &["route", "add", &format!("old-staff.{DOMAIN}"), "--add-user", "ann"])?;
    site.flynn(platform, &["route", "add", &format!("old-bypass.{DOMAIN}"), "-s", "old-gap-web"])?;

    let split = Example::with_app_name(platform, "procfile", "old-split")?;
    split.flynn(platform, &["volume", "add", "--size", "16MB", "web:/data"])?;
    split.git(platform, &["push", "flynn", "main"])?;
    split.flynn(platform, &["scale", "web=2"])?;
    split.flynn(platform, &["cron", "add", "0 3 29 2 *", "true"])?;

    let project = Example::with_app_name(platform, "dockerfile", "old-project")?;
    std::fs::copy(binaries()?.join("test-apps"), project.dir().join("test-apps"))?;
    for (name, text) in [
        ("Dockerfile", DOCKERFILE),
        (".dockerignore", "*\n!test-apps\n"),
        ("compose.yaml", PROJECT),
    ] {
        std::fs::write(project.dir().join(name), text)?;
    }
    project.flynn(platform, &["compose", "-p", "internal", "up", "--yes"])?;

    until_all_serve(platform).await
}

/// Checks the apps of [`deploy`] after the update.
pub(super) async fn check(platform: &Platform) -> anyhow::Result<()> {
    until_all_serve(platform).await?;

    retry("doctor lists the unsafe apps", async || {
        // Its exit status also depends on the test machine.
        let output = platform.node.operator(&["doctor", "--json"])?.output()?;
        let report: Value = serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        let findings = report["findings"].as_array().context("no findings")?.iter();
        let findings = findings.filter(|finding| finding["code"] == "app-unsafe");
        let findings = Vec::from_iter(findings.map(Value::to_string));
        for (app, problem) in FINDINGS {
            let prefix = format!("\"{app}: ");
            let is_listed =
                findings.iter().any(|text| text.contains(&prefix) && text.contains(problem));
            ensure!(is_listed, "{app} is not listed with {problem:?}: {findings:#?}");
        }
        Ok(())
    })
    .await
}

async fn until_all_serve(platform: &Platform) -> anyhow::Result<()> {
    for (name, text) in PAGES {
        retry(&format!("{name} serves its page"), async || {
            let page = platform.fetch(&format!("http://{name}.{DOMAIN}/"))?;
            ensure!(page.contains(text), "{page}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
