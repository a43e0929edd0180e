//! Enforces the rules of "The command line" in CONTRIBUTING.md.

use std::path::{Path, PathBuf};

use clap::Command as Definition;
use cli::internals::commands::Command;

use crate::demo::Demo;
use crate::invocation::TestUser;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// They run without a subcommand, but show one thing or perform an action.
const NOT_LISTINGS: &str = "cluster backup,cluster backup schedule,cluster blobs,cluster encryption,cluster hold,\
    cluster key,cluster wildcard,deploy-hook,forge,log,maintenance,metrics,metrics push,route add,sso";
/// They print a bare value, or a text that has a format of its own.
const WITHOUT_JSON: &str = "cluster key enable,cluster key rotate,completion,compose config,compose diff,env get,\
    env shared get,file show,metrics scrape,route add,user totp recovery-codes";
/// They create something, and print it.
const WITH_JSON: &str = "create,deploy,token create,user invite";
const FORMER_VERBS: &str =
    "delete,destroy,disconnect,ls,mongo,plan,psql,redis-cli,revoke,rm,uninvite";
const FORMER_OPTIONS: &str = "ca,ca-cert,count,detached,no-wait,process,project-name,tail,type";
/// These options do not select a process type.
const OTHER_MEANINGS: &str =
    "alert add --type,deploy --process,forge connect --type,release add --type";

fn has(list: &str, item: &str) -> bool {
    list.split(',').any(|it| it == item)
}

/// Every listed command and subcommand by its full name.
fn definitions() -> Vec<(String, Definition)> {
    let mut all = Vec::new();
    for command in Command::ALL.iter().filter(|command| !command.group().is_empty()) {
        let mut definition = command.definition();
        definition.build();
        let mut pending = vec![(command.name().to_owned(), definition)];
        while let Some((path, definition)) = pending.pop() {
            let shown = definition.get_subcommands().filter(|it| !it.is_hide_set());
            pending.extend(shown.map(|it| (format!("{path} {}", it.get_name()), it.clone())));
            all.push((path, definition));
        }
    }
    all
}

#[test]
fn all_commands_follow_the_grammar() {
    let (all, mut mistakes) = (definitions(), Vec::new());
    assert!(all.len() > 300, "only {} commands were found", all.len());
    for (path, command) in all {
        let mut check = |is_right: bool, rule: &str| {
            mistakes.extend((!is_right).then(|| format!("{path}: {rule}")))
        };
        let options = Vec::from_iter(command.get_arguments().filter(|it| !it.is_hide_set()));
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        let runs_alone = command.has_subcommands() && !command.is_subcommand_required_set();
        let prints = runs_alone
            || has(WITH_JSON, &path)
            || ["List ", "Print ", "Show "].iter().any(|it| about.starts_with(it));
        let has_json = options.iter().any(|it| it.get_long() == Some("json"));
        check(!about.is_empty(), "describe it");
        check(!prints || has_json || has(WITHOUT_JSON, &path), "add --json");
        check(
            !runs_alone || command.find_subcommand("list").is_some() || has(NOT_LISTINGS, &path),
            "add list",
        );
        check(path == "delete" || !has(FORMER_VERBS, command.get_name()), "use the preferred verb");
        let is_engine = command.find_subcommand("tunnel").is_some();
        check(!is_engine || command.find_subcommand("console").is_some(), "add console");
        for option in options {
            let Some(long) = option.get_long() else { continue };
            let is_other = has(OTHER_MEANINGS, &format!("{path} --{long}"));
            check(is_other || !has(FORMER_OPTIONS, long), &format!("rename --{long}"));
            check(option.get_help().is_some(), &format!("describe --{long}"));
            let short = [("detach", 'd'), ("number", 'n'), ("quiet", 'q'), ("yes", 'y')]
                .into_iter()
                .find(|it| it.0 == long);
            check(
                short.is_none_or(|it| option.get_short() == Some(it.1)),
                &format!("--{long} needs its letter"),
            );
        }
    }
    assert!(mistakes.is_empty(), "{mistakes:#?}");
}

#[test]
fn former_spellings_still_parse() {
    for line in [
        "alert add --ca f url",
        "audit --count 5",
        "cluster backup schedule off",
        "cluster backup schedule run --detached",
        "cluster migrate-domain --tls-cert c --tls-key k --ca-cert f d",
        "cluster wildcard off",
        "compose --project-name p plan --json",
        "compose logs --tail 5",
        "cron run --detached s",
        "export --oci f --process web",
        "forge disconnect",
        "group delete g",
        "metrics --type web",
        "mongodb mongo",
        "pg psql -c x",
        "ps --type web",
        "redis redis-cli",
        "release delete v1",
        "run --detached --process web",
        "scale --no-wait web=1",
        "sso disable",
        "team delete t",
        "token revoke t",
        "user uninvite e",
        "volume move --no-wait v",
    ] {
        let mut words = line.split(' ');
        let definition = Command::named(words.next().unwrap()).unwrap().definition();
        assert_eq!(
            definition.try_get_matches_from(words).err().map(|it| it.to_string()),
            None,
            "{line}"
        );
    }
}

#[test]
fn options_cannot_be_abbreviated() {
    for line in ["apps --js", "compose --proj p ps", "log --j web.1", "route update a.test --st"] {
        let mut words = line.split(' ');
        let definition = Command::named(words.next().unwrap()).unwrap().definition();
        let error = definition.try_get_matches_from(words).unwrap_err();
        assert_eq!(error.kind(), clap::error::ErrorKind::UnknownArgument, "{line}");
    }
}

#[tokio::test]
async fn list_and_the_words_that_people_try_work() {
    let demo = Demo::start().await;
    for (tried, meant) in [
        ("apps list", "apps"),
        ("user list --json", "user --json"),
        ("user invitations ls", "user invitations"),
        ("compose", "compose list"),
        ("template --json", "template list --json"),
        ("-a demo env list -t web", "-a demo env -t web"),
        ("release list -q -a demo", "-a demo release -q"),
        ("-a demo domain list", "-a demo route"),
        ("-a demo status", "-a demo info"),
        ("doctor --help", "help cluster doctor"),
        ("help rollback", "release rollback --help"),
        ("ssh --help", "help exec"),
    ] {
        assert_eq!(demo.succeeds(tried).await, demo.succeeds(meant).await, "{tried}");
    }
    demo.fails("-a demo route list remove demo.example.test", "unexpected argument").await;
    demo.fails("up", "flynn compose up").await;
    demo.fails("deploy", "git push").await;
    demo.assert_unchanged();
}

#[tokio::test]
async fn results_are_printed_as_json() {
    let demo = Demo::start().await;
    assert_eq!(TestUser::new().flynn("version --json").await.out, "{\n  \"version\": \"dev\"\n}\n");
    assert_eq!(demo.json("create --json shop").await["name"], "shop");
    assert!(demo.json("token create --json --role viewer -a shop ci").await["secret"].is_string());
    let invited = demo.json("user invite --json --role viewer -a shop ada@example.com").await;
    assert!(invited["link"].is_string(), "{invited}");
    demo.succeeds("user invitations remove ada@example.com").await;
    assert_eq!(
        demo.json("-a shop deploy --json -d --git https://git.example.com/a/b.git").await["number"],
        1
    );
    demo.succeeds("team create sales").await;
    demo.check("team remove sales", 0, &["2| Deleted team sales."]).await;
}

fn files(path: &Path, extension: &str) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path(), extension)).collect(),
        Err(_) => {
            Vec::from_iter(path.extension().filter(|it| *it == extension).map(|_| path.to_owned()))
        }
    }
}

/// The first hidden alias among a command's words.
fn former_spelling<'a>(mut command: &Definition, words: &[&'a str]) -> Option<&'a str> {
    for &word in words.iter().take_while(|word| **word != "--") {
        if let Some(subcommand) = command.find_subcommand(word) {
            if subcommand.get_name() != word || subcommand.is_hide_set() {
                return Some(word);
            }
            command = subcommand;
        } else if let Some(long) = word.strip_prefix("--") {
            let mut aliases =
                command.get_arguments().filter_map(clap::Arg::get_all_aliases).flatten();
            if aliases.any(|alias| alias == long) {
                return Some(word);
            }
        }
    }
    None
}

#[test]
fn the_manual_uses_only_preferred_spellings() {
    let all = std::collections::BTreeMap::from_iter(definitions());
    let mut pages = files(&Path::new(ROOT).join("docs"), "md");
    // Decisions are not rewritten, and the help texts are checked above.
    pages.retain(|page| !page.iter().any(|part| part == "adr" || part == "flynn.md"));
    pages.push(Path::new(ROOT).join("README.md"));
    let mut mistakes = Vec::new();
    for page in pages {
        for text in std::fs::read_to_string(&page).unwrap().split("flynn ").skip(1) {
            let line = text.split(['`', '\n', '#', '|']).next().unwrap();
            let words = Vec::from_iter(line.split_whitespace());
            let global = words.chunks(2).take_while(|pair| ["-a", "-c"].contains(&pair[0])).count();
            let Some([name, rest @ ..]) = words.get(2 * global..) else { continue };
            if let Some(word) = all.get(*name).and_then(|command| former_spelling(command, rest)) {
                mistakes.push(format!("{}: {word} in flynn {line}", page.display()));
            }
        }
    }
    assert!(mistakes.is_empty(), "{mistakes:#?}");
}

#[test]
fn commands_do_not_import_each_other() {
    let directory = Path::new(ROOT).join("cli/src/commands");
    for file in files(&directory, "rs") {
        let depth = file.strip_prefix(&directory).unwrap().iter().count();
        let text = std::fs::read_to_string(&file).unwrap();
        for table in ["crate::commands::".to_owned(), "super::".repeat(depth)] {
            for rest in text.split(&table).skip(1) {
                assert!(
                    rest.trim_start_matches('{').starts_with("Command"),
                    "{} uses {table}{rest:.30}",
                    file.display()
                );
            }
        }
    }
}
