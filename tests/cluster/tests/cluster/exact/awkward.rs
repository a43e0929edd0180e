//! The collections of `tests/data/awkward`, loaded and fingerprinted through the `flynn` command.

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, until};

/// Each engine with the command of its console and the extension of its scripts.
const ENGINES: [(&str, &[&str], &str); 4] = [
    ("postgres", &["pg", "psql"], "sql"),
    ("mysql", &["mysql", "console", "--", "-NB"], "sql"),
    ("mongodb", &["mongodb", "mongo"], "js"),
    ("redis", &["redis", "redis-cli"], "txt"),
];

/// Gives the app a database of each engine, with that engine's collection.
pub(super) fn load(platform: &Platform, app: &str) -> anyhow::Result<()> {
    for (engine, console, extension) in ENGINES {
        platform.flynn(&["-a", app, "resource", "add", engine])?;
        run(platform, app, console, &format!("{engine}.{extension}"))?;
    }
    Ok(())
}

/// Waits until the app's databases respond, and returns their contents and settings.
pub(super) async fn fingerprint(platform: &Platform, app: &str) -> anyhow::Result<String> {
    let mut all = String::new();
    for (engine, console, extension) in ENGINES {
        let print = || run(platform, app, console, &format!("{engine}-fingerprint.{extension}"));
        let responds = until(engine, async || {
            let output = print().ok().filter(|output| output.lines().count() > 15);
            output.inspect(|output| all += output).is_some()
        });
        responds.await.with_context(|| format!("{:?}", print()))?;
    }
    Ok(all)
}

/// A fingerprint without what PostgreSQL's crash recovery changes: it advances sequences and empties unlogged tables.
pub(crate) fn durable(fingerprint: &str) -> String {
    let names = ["accounts_id_seq", "accounts_number_seq", "falling", "wide"];
    let prefixes = names.map(|name| format!("row|public.{name}|"));
    let is_durable = |line: &&str| !prefixes.iter().any(|prefix| line.starts_with(prefix));
    fingerprint.lines().filter(is_durable).collect::<Vec<_>>().join("\n")
}

/// Fails with the lines that differ.
pub(crate) fn ensure_equal(found: &str, expected: &str) -> anyhow::Result<()> {
    let only_in = |text: &str, other: &str| {
        let lines = text.lines().filter(|line| !other.lines().any(|it| it == *line));
        lines.collect::<Vec<_>>().join("\n")
    };
    ensure!(
        found == expected,
        "missing:\n{}\nunexpected:\n{}",
        only_in(expected, found),
        only_in(found, expected)
    );
    Ok(())
}

pub(crate) fn run(
    platform: &Platform,
    app: &str,
    console: &[&str],
    script: &str,
) -> anyhow::Result<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/awkward").join(script);
    let mut command = platform.flynn_command(&[&["-a", app], console].concat())?;
    let done = command.stdin(File::open(path).context(script.to_owned())?).output()?;
    ensure!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(done.stdout.escape_ascii().to_string().replace("\\n", "\n"))
}
