//! Commands do not act on another app or database than the user meant.

use crate::demo::{Demo, text};

#[tokio::test]
async fn run_refuses_an_app_flag_after_the_command() {
    let demo = Demo::start().await;
    demo.empty_app("staging").await;
    for words in ["rake -a staging", "rake --app=staging --trace", "-e rake -a staging"] {
        demo.fails(&format!("-a demo run -d {words}"), "flynn -a staging run COMMAND").await;
    }
    demo.assert_unchanged();
    for words in ["-- rake -a staging", "ls -a config", "rake -a demo"] {
        demo.succeeds(&format!("-a demo run -d {words}")).await;
        let job = demo.host.jobs().pop().unwrap();
        assert_eq!(job["metadata"]["flynn-controller.app_name"], "demo");
        let arguments: Vec<_> =
            job["config"]["args"].as_array().unwrap().iter().map(text).collect();
        assert!(arguments.join(" ").ends_with(words.trim_start_matches("-- ")), "{arguments:?}");
    }
}

#[tokio::test]
async fn the_app_option_may_follow_the_command() {
    let mut demo = Demo::running().await;
    demo.user.environment.app = Some("production".to_owned());
    for (after, before) in [
        ("env -a demo", "env"),
        ("env get FOO --app=demo", "env get FOO"),
        ("-a demo env -a demo get FOO", "env get FOO"),
        ("-a staging -a demo env", "env"),
        ("ps -a -q --app demo", "ps --all -q"),
        ("scale --app demo", "scale"),
    ] {
        assert_eq!(
            demo.succeeds(after).await,
            demo.flynn(&format!("-a demo {before}")).await,
            "{after}"
        );
    }
    demo.succeeds("run -a demo -d ls").await;
    assert_eq!(demo.host.jobs()[0]["metadata"]["flynn-controller.app_name"], "demo");
    assert!(!demo.proxy.asked().concat().contains("production"));
}

#[tokio::test]
async fn an_ambiguous_app_option_is_an_error() {
    let demo = Demo::start().await;
    for (words, want) in [
        ("-a demo env set A=1 -a staging", r#"two apps are given: "demo" and "staging""#),
        ("delete -y --app demo -a staging", "two apps are given"),
        ("-a demo run -a staging ls", "two apps are given"),
        ("-a demo delete -a -y", "require the name of an app"),
        ("-a demo delete -y --app=", "require the name of an app"),
        ("-a demo ps -a staging", "select the app with --app staging"),
        ("-a demo scale web=2 -a staging", "select the app with --app staging"),
        ("create -a staging", "flynn create does not take -a"),
        ("import -a staging", "flynn import does not take -a"),
    ] {
        demo.fails(words, want).await;
    }
    assert_eq!(demo.proxy.asked(), [""; 0]);
}

#[tokio::test]
async fn consoles_refuse_an_app_option_among_their_arguments() {
    let demo = Demo::start().await;
    for console in ["pg console", "mysql console", "mongodb console", "redis console"] {
        for selected in ["", "-a demo", "-a production"] {
            let hint = format!("hint: to run in demo: flynn -a demo {console} ARGUMENTS");
            demo.fails(&format!("{selected} {console} -a demo"), &hint).await;
        }
    }
    demo.assert_unchanged();
}

#[tokio::test]
async fn run_refuses_a_git_remote_and_warns_of_an_unknown_name() {
    let mut demo = Demo::start().await;
    demo.empty_app("former").await;
    demo.post("/apps/former/rename", r#"{"name":"demo-staging"}"#).await.ok();
    demo.user.environment.app = Some("demo".to_owned());
    for words in ["init -q", "remote add staging https://git.gold.test/demo-staging.git"] {
        let mut git = std::process::Command::new("git");
        assert!(
            git.args(words.split(' '))
                .current_dir(demo.user.home.path())
                .status()
                .unwrap()
                .success()
        );
    }
    for option in ["-a staging", "-ademo-staging", "--remote staging", "-a former"] {
        demo.fails(&format!("run -d rake {option}"), "refusing to run in demo").await;
    }
    demo.assert_unchanged();
    let output = demo.succeeds("run -d ls -al -r demo-staging").await;
    assert!(!output.err.contains("warning"), "{output:?}");
    let output = demo.succeeds("run -d rake -a stagign").await;
    let warning = "warning: -a stagign goes to the command, which runs in demo\n";
    assert!(output.err.starts_with(warning), "{output:?}");
}

#[tokio::test]
async fn resource_remove_refuses_the_resource_of_another_app() {
    let demo = Demo::start().await;
    demo.empty_app("other").await;
    let id = text(&demo.add_database("other", "postgres").await["id"]);
    demo.fails(&format!("-a demo resource remove -y postgres {id}"), "demo does not have resource")
        .await;
    assert!(demo.provider("postgres").connect(&demo.env("other").await["DATABASE_URL"]).is_some());
    assert_eq!(demo.current().await, demo.first);
}

#[tokio::test]
async fn a_second_database_keeps_the_variables_of_the_first() {
    let demo = Demo::start().await;
    let postgres = demo.provider("postgres");
    demo.add_database("demo", "postgres").await;
    for (option, variable) in [("", "POSTGRES_2_URL"), ("--as shadow", "SHADOW_URL")] {
        let before = demo.env("demo").await;
        let output = demo.succeeds(&format!("-a demo resource add postgres {option}")).await;
        assert!(output.err.contains(variable), "{output:?}");
        let mut env = demo.env("demo").await;
        assert_eq!(postgres.connect(&env.remove(variable).unwrap()), postgres.databases().pop());
        assert_eq!(env, before);
    }
}

#[tokio::test]
async fn a_name_in_use_is_refused_before_a_database_is_created() {
    let demo = Demo::start().await;
    demo.add_database("demo", "postgres").await;
    demo.fails("-a demo resource add postgres --as database", "already has DATABASE_URL").await;
    assert_eq!(demo.provider("postgres").databases().len(), 1);
}
