//! Tests of `pages::logs::names`.

use controller_api::LogLine;
use dashboard::internals::logs_names::{JobNames, MAX_LOOKUPS};

#[tokio::test]
async fn jobs_have_the_names_of_the_overview() {
    let cluster = fixture::TestCluster::start().await;
    cluster.app("shop").await;
    let job = cluster.api().jobs("shop").await.unwrap().remove(0).id.unwrap().to_string();
    let line = |process_type: &str, job_id| LogLine {
        process_type: process_type.to_owned(),
        job_id,
        ..LogLine::default()
    };
    let unrecorded = |index| format!("host1-{index:08}-0000-4000-8000-000000000000");
    // Few jobs are looked up one by one, and many at once.
    for count in [1, 2 * MAX_LOOKUPS] {
        let mut lines = vec![line("web", job.clone()), line("", unrecorded(99))];
        lines.extend((0..count).map(|index| line("slugbuilder", unrecorded(index))));
        let mut names = JobNames::new(&cluster.api(), "shop");
        names.load(&lines).await;
        let origins: Vec<_> = lines.iter().take(3).map(|line| names.origin(line)).collect();
        assert_eq!(origins, ["web.1", "run.00000099", "build.00000000"]);
    }
}
