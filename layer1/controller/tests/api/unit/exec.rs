//! Unit tests of `apps::jobs::exec`.

use controller::internals::exec::command;
use controller_api::NewExec;

#[test]
fn commands_of_slugs_get_the_buildpack_profile() {
    for (args, script, image, slug) in [
        (&[][..], "", "", "/runner/init bash"),
        (&["ls", "-l"], "", "ls -l", "/runner/init ls -l"),
        (&[], "a|b", "/bin/sh -c a|b", "/runner/init bash -c a|b"),
        (&["/runner/init", "ls"], "", "/runner/init ls", "/runner/init ls"),
    ] {
        let args = args.iter().map(ToString::to_string).collect();
        let wanted = NewExec { args, script: script.to_owned(), ..NewExec::default() };
        assert_eq!(command(&wanted, false).join(" "), image);
        assert_eq!(command(&wanted, true).join(" "), slug);
    }
}
