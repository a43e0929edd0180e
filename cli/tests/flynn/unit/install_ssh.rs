//! Tests of `commands::install::ssh`.

use cli::internals::install_ssh::{AS_ROOT, shell_command};

#[test]
fn login_shells_receive_the_words_unchanged() {
    let words = [
        "",
        "a b",
        "it's",
        "$(echo x)",
        "`echo x`",
        "a;b|c&",
        "*",
        "~",
        "=ls",
        "a\\",
        "\\'",
        "a\nb",
        "\"é\"",
        "{a,b}",
        "#",
        AS_ROOT,
    ];
    let command = shell_command(&[&["printf", "[%s]"], &words[..]].concat());
    let expected: String = words.iter().map(|word| format!("[{word}]")).collect();
    let home = tempfile::tempdir().unwrap();
    for shell in ["sh", "bash", "zsh", "fish"] {
        let mut login = std::process::Command::new(shell);
        let output = login.args(["-c", &command]).env("HOME", home.path()).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{shell}: {output:?}");
    }
}
