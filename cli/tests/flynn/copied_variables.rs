//! Database commands for an app that has a copy of another app's variables.

use cli::internals::commands::Command;
use controller_api::DatabaseEngine;
use fixture::On;
use serde_json::json;

use crate::demo::{Demo, text};
use crate::invocation::TestUser;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// The command is refused, and names the owner.
    Refused,
    /// It reads the database, and warns of its owner.
    Reads,
    /// It is about all databases of the cluster, whatever the app is.
    Cluster,
}

/// Every database command with its arguments. Those that replace the copied variables are last.
const COMMANDS: &[(&str, &str, Effect)] = &[
    ("console", "-- drop", Effect::Refused),
    ("restore", "-f dump", Effect::Refused),
    ("reset", "-y", Effect::Refused),
    ("info", "", Effect::Refused),
    ("ps", "", Effect::Refused),
    ("kill", "--all", Effect::Refused),
    ("slow-queries", "", Effect::Refused),
    ("log", "", Effect::Refused),
    ("url", "", Effect::Refused),
    ("read-only add", "", Effect::Refused),
    ("read-only remove", "", Effect::Refused),
    ("tunnel", "", Effect::Refused),
    ("failover", "--alone --accept-loss", Effect::Refused),
    ("move", "-y", Effect::Refused),
    ("credentials rotate", "-y", Effect::Refused),
    ("settings", "--policy allkeys-lru", Effect::Refused),
    ("settings list", "", Effect::Refused),
    ("settings set", "jit=off", Effect::Refused),
    ("settings unset", "jit", Effect::Refused),
    ("backups", "", Effect::Cluster),
    ("backups list", "", Effect::Cluster),
    ("backups enable", "/backups", Effect::Cluster),
    ("backups disable", "", Effect::Cluster),
    ("backups dump", "1m", Effect::Reads),
    ("backups restore", "-y 1m", Effect::Reads),
    ("status", "", Effect::Reads),
    ("dump", "-q -f copy", Effect::Reads),
    ("fork", "-y staging", Effect::Reads),
];

/// The commands below `definition` that can be run, including hidden ones.
fn runnable(definition: &clap::Command) -> Vec<String> {
    let mut found = Vec::new();
    for command in definition.get_subcommands() {
        let name = command.get_name();
        found.extend((!command.is_subcommand_required_set()).then(|| name.to_owned()));
        found.extend(runnable(command).iter().map(|rest| format!("{name} {rest}")));
    }
    found
}

/// Gives `staging` a database of its own, and then the variables of the one of `demo`. Returns the warnings.
async fn copy_variables(demo: &Demo, engine: DatabaseEngine) -> String {
    let resource = demo.add_database("demo", engine.provider).await;
    demo.provider(engine.provider).set_data(&text(&resource["external_id"]), b"orders");
    demo.add_database("staging", engine.provider).await;
    let variables = demo.succeeds("-a demo env").await.out;
    std::fs::write(demo.user.home.path().join("app.env"), variables).unwrap();
    std::fs::write(demo.user.home.path().join("dump"), "seed").unwrap();
    demo.succeeds("-a staging env set --file app.env").await.err
}

#[tokio::test]
async fn no_command_changes_the_database_of_another_app() {
    let demo = Demo::start().await;
    demo.app_with("staging", json!({}), json!({})).await;
    for engine in DatabaseEngine::ALL {
        let warnings = copy_variables(&demo, engine).await;
        assert!(warnings.contains("to a database of demo: this app"), "{warnings}");
        let command = Command::ALL.iter().find(|it| it.name() == engine.command).unwrap();
        let defined = runnable(&command.definition());
        assert!(defined.len() > 15, "{defined:?}");
        for name in &defined {
            assert!(COMMANDS.iter().any(|it| it.0 == name), "add {name:?} to COMMANDS");
        }
        let state = async || {
            let database = demo.provider(engine.provider).databases().remove(0);
            (database, demo.get("/apps/demo/resources").await.ok(), demo.release("demo").await)
        };
        let before = state().await;
        assert_eq!(before.0.data, b"orders");
        for (name, arguments, effect) in
            COMMANDS.iter().filter(|it| defined.iter().any(|name| name == it.0))
        {
            // Redis changes its settings with options, and the other engines with subcommands.
            let has_subcommands = defined.iter().any(|it| it.starts_with(&format!("{name} ")));
            let arguments = if has_subcommands { "" } else { arguments };
            let words = format!("-a staging {} {name} {arguments}", engine.command);
            let changes = demo.proxy.changes().len();
            let output = demo.flynn(&words).await;
            assert_ne!(output.status, 2, "{words}: {output:?}");
            if *effect != Effect::Cluster {
                assert!(output.err.contains("it belongs to demo"), "{words}: {output:?}");
            }
            if *effect == Effect::Refused {
                assert_eq!((output.status, demo.proxy.changes().len()), (1, changes), "{words}");
            }
            assert_eq!(state().await, before, "{words}");
        }
    }
}

#[tokio::test]
async fn an_owner_that_the_user_cannot_see_is_protected_and_not_named() {
    let mut demo = Demo::start().await;
    demo.app_with("staging", json!({}), json!({})).await;
    copy_variables(&demo, DatabaseEngine::POSTGRES).await;
    let url = &demo.env("demo").await["DATABASE_URL"];
    demo.log_in("admin", On::App("staging")).await;
    std::fs::write(demo.user.home.path().join("dump"), "seed").unwrap();
    for option in ["", "--write-only"] {
        let output = demo.succeeds(&format!("-a staging env set {option} COPY_URL={url}")).await;
        let warning = "warning: COPY_URL points to a database of another app";
        assert!(output.err.contains(warning) && !output.err.contains("demo"), "{output:?}");
    }
    let lines = [
        "2| error: the PostgreSQL database in the variables of staging is not one of its resources",
        "2| hint: it was detached or removed, or belongs to an app that you cannot see",
        "2| hint: to connect to it anyway, name its variable with --db, such as --db DATABASE_URL",
    ];
    TestUser::check(&demo.flynn("-a staging pg restore --clean -f dump").await, 1, &lines[..2]);
    TestUser::check(&demo.flynn("-a staging pg console").await, 1, &lines);
}

#[tokio::test]
async fn a_restore_names_its_target_and_prompts_on_a_terminal() {
    let mut demo = Demo::start().await;
    std::fs::write(demo.user.home.path().join("dump"), "seed").unwrap();
    demo.user.environment.reads_from_terminal = true;
    for engine in DatabaseEngine::ALL {
        demo.add_database("demo", engine.provider).await;
        let restore = format!("-a demo {} restore -f dump", engine.command);
        let target = format!("into the {} database of demo (", engine.title);
        for (answer, status, data) in [("no\n", 1, ""), ("yes\n", 0, "seed")] {
            let output = demo.user.flynn_answering(&restore, answer).await;
            assert!(output.status == status && output.out.contains(&target), "{output:?}");
            assert_eq!(demo.provider(engine.provider).databases()[0].data, data.as_bytes());
        }
        let output = demo.succeeds(&format!("{restore} --yes")).await;
        assert!(output.out.is_empty() && output.err.contains(&target), "{output:?}");
    }
}
