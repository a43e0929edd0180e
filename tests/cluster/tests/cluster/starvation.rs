//! A job that thrashes at its memory limit is reported in its app's log.

use anyhow::Context as _;
use cluster_tests::{on_platform, until};
use serde_json::json;

const APP: &str = "starved";

#[test]
fn a_job_starved_of_memory_is_reported_with_the_command_to_raise_the_limit() {
    on_platform("starvati1", async |platform| {
        let resources = json!({ "memory": { "limit": 128 << 20 } });
        let worker = json!({ "args": ["/bin/test-apps", "thrash"], "resources": resources });
        platform.app(APP, &json!({ "worker": worker })).await?;
        platform.flynn(&["-a", APP, "scale", "worker=1"])?;
        let mut log = String::new();
        let reported = until("the warning is in the log", async || {
            log = platform.flynn(&["-a", APP, "log"]).unwrap_or_default();
            log.contains("starved of memory") && log.contains("flynn limit set worker memory=256MB")
        });
        reported.await.context(log)?;
        platform.flynn(&["-a", APP, "delete", "-y"]).map(drop)
    });
}
