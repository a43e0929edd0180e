//! Tests of `commands::volume`.

use cli::internals::volume::not_shared;
use controller_api::{ProcessCounts, Release};

#[test]
fn several_jobs_with_volumes_get_a_notice() {
    let release = r#"{"processes":{"web":{"volumes":[{"path":"/data"}]},"worker":{}}}"#;
    let release: Release = serde_json::from_str(release).unwrap();
    let counts = |web| ProcessCounts::from([("web".to_owned(), web), ("worker".to_owned(), 3)]);
    assert_eq!(not_shared(&release, &counts(1)), None);
    assert!(not_shared(&release, &counts(2)).unwrap().contains("/data: they share no files"));
}
