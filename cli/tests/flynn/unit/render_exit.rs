//! Tests of `render::exit`.

use cli::internals::render_exit::describe_exit;

#[test]
fn signals_have_names() {
    assert_eq!(describe_exit(0), "exit status 0");
    assert_eq!(describe_exit(3), "exit status 3");
    assert_eq!(describe_exit(137), "killed by signal 9 (SIGKILL)");
    assert_eq!(describe_exit(139), "killed by signal 11 (SIGSEGV)");
    assert_eq!(describe_exit(130), "exit status 130", "Ctrl-C is not a crash");
}
