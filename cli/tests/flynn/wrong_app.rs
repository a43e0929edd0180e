//! Commands do not act on another app or database than the user meant.

use crate::answers::*;
use crate::controller::Controller;
use crate::invocation::TestUser;

#[tokio::test]
async fn run_refuses_an_app_flag_after_the_command() {
    let controller = demo().await;
    controller.answer("GET /apps/staging", &format!(r#"{{"id":"{Q}","name":"staging"}}"#));
    controller.answer("POST /apps/demo/jobs", &format!(r#"{{"uuid":"{Q}"}}"#));
    let user = TestUser::with(&controller);
    for words in ["rake -a staging", "rake --app=staging --trace", "-a staging rake"] {
        let output = user.flynn(&format!("-a demo run -d {words}")).await;
        assert_eq!(output.status, 1, "{words}");
        assert!(output.err.contains("flynn -a staging run COMMAND"), "{output:?}");
    }
    assert_eq!(controller.changes(), [""; 0]);
    for words in ["-- rake -a staging", "ls -a config", "rake -a demo"] {
        let output = user.flynn(&format!("-a demo run -d {words}")).await;
        assert_eq!(output.status, 0, "{output:?}");
    }
    assert_eq!(controller.changes().len(), 3);
}

#[tokio::test]
async fn resource_remove_refuses_the_resource_of_another_app() {
    let controller = demo().await;
    let resource = format!(r#"{{"id":"{D}","provider":"{F}","apps":["{Q}"]}}"#);
    controller
        .answer(&format!("GET /providers/postgres/resources/{D}"), &resource)
        .answer("GET /apps/demo/resources", "[]");
    let output = TestUser::with(&controller)
        .flynn(&format!("-a demo resource remove -y postgres {D}"))
        .await;
    assert_eq!(output.status, 1);
    assert!(output.err.contains("demo does not have resource"), "{output:?}");
    assert_eq!(controller.changes(), [""; 0]);
}

/// An app that uses its first database, and a provider that creates a second one.
async fn with_database() -> Controller {
    let controller = Controller::start().await;
    let env = r#"{"DATABASE_URL":"postgres://first"}"#;
    let second = format!(r#"{{"id":"{Q}","env":{{"DATABASE_URL":"postgres://second"}}}}"#);
    let deployed =
        format!(r#"{{"id":"{D}","status":"complete","finished_at":"2026-11-21T04:27:14Z"}}"#);
    controller
        .answer("GET /apps/demo", &format!(r#"{{"id":"{A}","name":"demo"}}"#))
        .answer("GET /apps/demo/release", &release().replace(r#"{"FOO":"bar"}"#, env))
        .answer("GET /providers/postgres", &format!(r#"{{"id":"{F}","name":"postgres"}}"#))
        .answer(
            "GET /apps/demo/resources",
            &format!(r#"[{{"id":"{D}","provider":"{F}","env":{env}}}]"#),
        )
        .answer("POST /providers/postgres/resources", &second)
        .answer("POST /releases", &format!(r#"{{"id":"{R2}"}}"#))
        .answer("POST /apps/demo/deploy", &deployed);
    controller
}

#[tokio::test]
async fn a_second_database_keeps_the_variables_of_the_first() {
    for (option, variable) in [("", "POSTGRES_2_URL"), ("--as shadow", "SHADOW_URL")] {
        let controller = with_database().await;
        let words = format!("-a demo resource add postgres {option}");
        let output = TestUser::with(&controller).flynn(&words).await;
        assert!(output.status == 0 && output.err.contains(variable), "{output:?}");
        let release = &controller.changes()[1];
        assert!(release.contains(r#""DATABASE_URL":"postgres://first""#), "{release}");
        assert!(release.contains(&format!(r#""{variable}":"postgres://second""#)), "{release}");
    }
}

#[tokio::test]
async fn a_name_in_use_is_refused_before_a_database_is_created() {
    let controller = with_database().await;
    let output =
        TestUser::with(&controller).flynn("-a demo resource add postgres --as database").await;
    assert!(output.status == 1 && output.err.contains("already has DATABASE_URL"), "{output:?}");
    assert_eq!(controller.changes(), [""; 0]);
}
