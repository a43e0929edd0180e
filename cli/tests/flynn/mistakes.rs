//! Error messages and hints for invalid input.

use crate::demo::Demo;
use crate::invocation::TestUser;

async fn stderr_of_failure(user: &TestUser, words: &str) -> String {
    let output = user.flynn(words).await;
    assert_eq!(output.status, 1, "{words}: {output:?}");
    output.err.trim_end().to_owned()
}

#[tokio::test]
async fn invalid_input_gets_an_error_and_a_hint() {
    let demo = Demo::start().await;
    let user = &demo.user;
    demo.sql("DELETE FROM providers WHERE name <> 'postgres'").await;
    for (words, want) in [
        (
            "scael",
            "error: scael is not a flynn command. See 'flynn help'\nhint: did you mean 'flynn scale'?",
        ),
        (
            "config",
            "error: config is not a flynn command. See 'flynn help'\nhint: did you mean 'flynn env'?",
        ),
        ("-a nosuch ps", "error: app \"nosuch\" not found"),
        ("-a nosuch env", "error: app \"nosuch\" not found"),
        (
            "-a demo resource add mysql",
            "error: unknown provider \"mysql\" (available: postgres). To install MySQL, run on a host: \
             flynn-host update --add mariadb",
        ),
        ("-a demo resource add redis", "error: unknown provider \"redis\" (available: postgres)"),
        (
            "-a demo resource remove redis",
            "error: unknown provider \"redis\" (available: postgres)",
        ),
        ("-a demo route remove http/z", "error: route \"http/z\" not found"),
        ("-a demo release delete -y z", "error: release \"z\" not found"),
        ("redis move", "error: unknown subcommand \"move\""),
        (
            "release rollbak",
            "error: unknown subcommand \"rollbak\"\nhint: did you mean \"rollback\"?",
        ),
        ("release roll", "error: unknown subcommand \"roll\"\nhint: did you mean \"rollback\"?"),
        ("-a demo kill", "error: missing required argument <jobs>..."),
        (
            "-a demo env set 2X=1",
            "error: invalid variable name \"2X\": must not start with a digit",
        ),
        (
            "-a demo env set A-B=1",
            "error: invalid variable name \"A-B\": must not contain a dash\nhint: use A_B",
        ),
        (
            "-a demo deployment timeout x",
            "error: invalid timeout \"x\": expected an integer\nhint: for example `flynn deployment timeout 120`",
        ),
    ] {
        let stderr = stderr_of_failure(user, words).await;
        assert!(stderr == want, "{words}: {stderr}");
    }
    for (words, part) in [
        ("-a demo route add http https://shop.test", "flynn route add shop.test"),
        ("-a demo limit set web cpu=0", "cpu=0.5"),
        ("-a demo pg dump --format zip", "expected one of custom, plain"),
        ("-a demo env set --file no/such/file", "no/such/file"),
    ] {
        let stderr = stderr_of_failure(user, words).await;
        assert!(stderr.contains(part), "{words}: {stderr}");
    }
    assert_eq!(demo.current().await, demo.first);
}
