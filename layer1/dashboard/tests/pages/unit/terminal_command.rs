//! Tests of `pages::terminal::command`.

use controller_api::{Release, SLUG_INIT};
use dashboard::internals::terminal_command::{for_new_job, split};

#[test]
fn shell_syntax_is_not_interpreted() {
    assert_eq!(split(r#" echo $(id); "a b"'c' '' "#).unwrap(), ["echo", "$(id);", "a bc", ""]);
    assert!(split("echo 'a").is_err());
    let mut release = Release::default();
    assert_eq!(for_new_job(&release, split(" ").unwrap()), ["/bin/sh"]);
    release.meta.insert("git".to_owned(), "true".to_owned());
    assert_eq!(for_new_job(&release, split("rails c").unwrap()), [SLUG_INIT, "rails", "c"]);
}
