//! Unit tests of `apps::sizes`.

use controller::internals::sizes::arguments;
use controller_api::NewJob;

#[test]
fn a_command_in_both_forms_counts_once() {
    for (args, cmd, is_accepted) in [(10_000, 10_000, true), (10_001, 0, false), (0, 10_001, false)]
    {
        let [args, cmd] = [args, cmd].map(|count| vec!["x".to_owned(); count]);
        assert_eq!(arguments(&NewJob { args, cmd, ..NewJob::default() }).is_ok(), is_accepted);
    }
}
