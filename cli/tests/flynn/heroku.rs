//! Commands of Heroku's CLI get the matching command as a hint.

use crate::controller::Controller;
use crate::invocation::TestUser;

/// The command that the failure of `words` suggests.
async fn suggestion(user: &TestUser, words: &str) -> String {
    let output = user.flynn(words).await;
    assert_eq!(output.status, 1, "{words}: {output:?}");
    let hint = |line: &str| {
        Some(line.strip_prefix("hint: did you mean 'flynn ")?.strip_suffix("'?")?.to_owned())
    };
    output.err.lines().find_map(hint).unwrap_or_else(|| panic!("{words}: {output:?}"))
}

#[tokio::test]
async fn hints_keep_the_app_and_the_arguments() {
    let controller = Controller::start().await;
    let user = TestUser::with(&controller);
    for (words, want) in [
        ("config:set A=1 B=2 -a shop", "-a shop env set A=... B=..."),
        ("-c eu -a shop config set A=1", "-c eu -a shop env set A=..."),
        ("config:get A --remote staging", "-a staging env get A"),
        ("apps:destroy shop --confirm shop", "-a shop delete"),
        ("apps:create --region eu shop", "create shop"),
        ("-a other apps create shop", "create shop"),
        ("git:remote -a shop -r live", "-a shop remote add live"),
        ("logs --tail -n 5 --dyno-name web.1", "log -f -n 5 -j web.1"),
        ("log --tail --dyno=web --app=shop", "-a shop log -f -t web"),
        ("log -t", "log -f"),
        ("log -t -a shop", "-a shop log -f"),
        ("ps:scale web=2:standard-2x my-worker+1", "scale web=2 my-worker+1"),
        ("ps:restart --process-type web", "restart web"),
        ("domains:add *.example.com", "route add \"*.example.com\""),
        ("addons:create heroku-redis:mini --as CACHE", "resource add redis --as CACHE"),
        ("pg:reset DATABASE_URL --confirm shop", "-a shop pg reset"),
        ("redis:maxmemory --policy allkeys-lru", "redis settings --policy allkeys-lru"),
        ("apps:rename old new", "-a old rename new"),
        ("config:set shop A=1", "-a shop env set A=..."),
        ("logs shop", "-a shop log"),
        ("-a shop logs web", "-a shop log"),
        ("stop host0-1a2b", "kill host0-1a2b"),
        ("status shop", "-a shop info"),
        ("apps rm shop", "-a shop delete"),
        ("env add A=1", "env set A=..."),
        ("secrets list", "env"),
        ("secrets unset A", "env unset A"),
        ("stop web", "scale web=0"),
        ("stop web.1", "kill web.1"),
        ("release info v2", "release show v2"),
        ("pg:reset SHADOW_URL", "pg --db SHADOW reset"),
    ] {
        assert_eq!(suggestion(&user, words).await, want, "{words}");
    }
    for (words, want) in [
        ("ps:scale web=2:standard-2x", "flynn limit set web memory="),
        ("env:set A=1", "hint: use a space instead of the colon: 'env set'"),
        ("certs:remove a.test", "hint: see 'flynn help route'"),
        ("domains:clear", "hint: see 'flynn help route'"),
    ] {
        let output = user.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(want), "{words}: {output:?}");
    }
    assert_eq!(controller.asked(), [""; 0]);
}

#[tokio::test]
async fn hints_contain_no_secrets() {
    let user = TestUser::new();
    for words in [
        "config:set TOKEN=s3cret",
        "config:set TOKEN s3cret",
        "config:set TOKEN s3cret==",
        "config:unset TOKEN=s3cret",
        "pg:psql -c alter~user~app~password~s3cret",
        "pg:psql postgres://app:s3cret@db/app",
        "buildpacks:set https://s3cret@git.example.com/pack",
        "run:detached login s3cret",
        "ps:exec login s3cret",
        "env --token=s3cret",
    ] {
        let output = user.flynn(words).await;
        assert!(output.status == 1 && !format!("{output:?}").contains("s3cret"), "{output:?}");
    }
}

/// Whether a suggestion is the command, where `...` and capitalized placeholders stand for anything.
fn fits(suggestion: &str, command: &str) -> bool {
    let fits_word = |(suggested, word): (&str, &str)| {
        let value = suggested.rsplit('=').next().unwrap_or_default();
        let is_open = value == "..." || value.chars().all(|c| c.is_ascii_uppercase());
        suggested == word || is_open && word.starts_with(suggested.trim_end_matches(value))
    };
    let (suggested, words) = (suggestion.split(' '), command.split(' '));
    suggested.clone().count() == words.clone().count() && suggested.zip(words).all(fits_word)
}

#[tokio::test]
async fn each_form_in_the_guide_suggests_the_command_in_its_row() {
    let page = include_str!("../../../docs/guide/heroku.md");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `heroku ")).collect();
    assert!(rows.len() > 30, "the table is missing");
    let user = TestUser::new();
    for row in rows {
        // Quoted text becomes one word.
        let parts = row.split('"').enumerate();
        let row: String =
            parts.map(|(n, part)| part.replace(' ', if n % 2 == 1 { "~" } else { " " })).collect();
        let cells: Vec<&str> = row.split('`').collect();
        let (heroku, ours) = (&cells[1]["heroku ".len()..], &cells[3]["flynn ".len()..]);
        // Some of Heroku's words are accepted, so that the command needs a cluster.
        if heroku != ours && user.flynn(heroku).await.err != "error: no clusters configured\n" {
            let suggestion = suggestion(&user, heroku).await;
            assert!(fits(&suggestion, ours), "{heroku}: {suggestion} is not {ours}");
        }
    }
}
