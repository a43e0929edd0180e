//! A Django app whose hashed static files share their first blocks with the originals.

use anyhow::ensure;
use cluster_tests::Platform;
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use crate::examples::Example;

const SETTINGS: &str = "SECRET_KEY = 'test'
ALLOWED_HOSTS = ['*']
ROOT_URLCONF = 'settings'
urlpatterns = []
INSTALLED_APPS = ['django.contrib.staticfiles']
MIDDLEWARE = ['whitenoise.middleware.WhiteNoiseMiddleware']
STATIC_URL, STATIC_ROOT, STATICFILES_DIRS = '/static/', 'staticfiles', ['assets']
STORAGES = {'staticfiles': {'BACKEND': 'django.contrib.staticfiles.storage.ManifestStaticFilesStorage'}}
";
const MANAGE: &str = "import os
from django.core.management import execute_from_command_line
os.environ['DJANGO_SETTINGS_MODULE'] = 'settings'
execute_from_command_line()
";
const PROCFILE: &str = "web: gunicorn --bind 0.0.0.0:$PORT --env DJANGO_SETTINGS_MODULE=settings \
     'django.core.wsgi:get_wsgi_application()'\n";
/// Records what the build gave to the packer.
const POST_COMPILE: &str =
    "#!/bin/sh\nfind assets staticfiles -type f -exec sha256sum {} + | sort >SUMS\n";
const STYLESHEETS: usize = 20;

pub(super) fn push(platform: &Platform, app: &'static str) -> anyhow::Result<Example> {
    let example = Example::with_app_name(platform, "python", app)?;
    let mut random = StdRng::seed_from_u64(1);
    let head = Alphanumeric.sample_string(&mut random, 128 << 10);
    // Django rewrites the reference at the end, so the hashed copy differs only in its tail.
    let stylesheet = |number| {
        let tail = Alphanumeric.sample_string(&mut random, 100 << 10);
        (
            format!("assets/{number}.css"),
            format!("/* {head}{tail} */\n@import url(\"base.css\");\n"),
        )
    };
    let stylesheets: Vec<_> = (0..STYLESHEETS).map(stylesheet).collect();
    let mut files = vec![
        ("requirements.txt", "django==5.2.20\ngunicorn==27.0.1\nwhitenoise==6.12.0\n"),
        ("settings.py", SETTINGS),
        ("manage.py", MANAGE),
        ("Procfile", PROCFILE),
        ("bin/post_compile", POST_COMPILE),
        ("assets/base.css", "body { color: teal }\n"),
    ];
    files.extend(stylesheets.iter().map(|(name, text)| (name.as_str(), text.as_str())));
    let output = example.push_files(platform, &files)?;
    ensure!(output.contains("Collecting static files"), "{output}");
    Ok(example)
}

/// Compares the running job's files with the build's checksums, and returns those.
pub(super) fn checksums(platform: &Platform, app: &str) -> anyhow::Result<String> {
    let check = "sha256sum --check --quiet SUMS && cat SUMS";
    let sums = platform.flynn(&["-a", app, "exec", "web", "--", "sh", "-c", check])?;
    // The source, its collected copy and its hashed copy, and the manifest.
    ensure!(sums.lines().count() == 3 * (STYLESHEETS + 1) + 1, "{sums}");
    Ok(sums)
}
