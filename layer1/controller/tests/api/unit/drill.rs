//! Unit tests of `integrations::backup::drill::postgres`.

use controller::internals::drill::parse_result;

#[test]
fn lost_rows_and_a_failed_loader_are_errors() {
    let parse = |output| parse_result(output).map(|it| it.map_err(|error| error.to_string()));
    assert_eq!(parse("status 0"), None);
    assert_eq!(parse("status 0\n"), Some(Ok(Vec::new())));
    let index = "{\"warnings\":[\"no index\"],\"errors\":[]}\nstatus 0\n";
    assert_eq!(parse(index), Some(Ok(vec!["no index".to_owned()])));
    let rows = "{\"warnings\":[],\"errors\":[\"no rows\"]}\nstatus 0\n";
    assert_eq!(parse(rows), Some(Err("no rows".to_owned())));
    let failed = "disk full; the loader exited with status 1".to_owned();
    assert_eq!(parse("disk full\n\nstatus 1\n"), Some(Err(failed)));
}
