//! A data directory that is initialized once and then copied, because `initdb` takes about a second of CPU time.

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use appliance_driver::conformance::Subject as _;
use appliance_driver::{Engine as _, Leadership};

use crate::engine::Subject;
use crate::support::{TIMEOUT, volume};

/// It is built on its own thread and runtime, so that it does not depend on the test that needs it first. It is removed
/// with the sandbox's temporary directory.
static TEMPLATE: LazyLock<tempfile::TempDir> = LazyLock::new(|| {
    let build = || tokio::runtime::Runtime::new().unwrap().block_on(initialize());
    std::thread::spawn(build).join().unwrap()
});

async fn initialize() -> tempfile::TempDir {
    let subject = Subject::new();
    let (mut server, _) = subject.server("one");
    server.lead(&Leadership { generation: 1, sync: None, writable: true }).await.unwrap();
    server.stop().await;
    subject.tasks.shutdown(TIMEOUT).await;

    let data = subject.volume("one").path().join("db");
    assert!(!data.join("postmaster.pid").exists(), "the server did not stop cleanly");
    let template = volume();
    std::fs::rename(data, template.path().join("db")).unwrap();
    template
}

/// Gives an empty volume the data of a stopped primary. All copies have the same system identifier.
pub(crate) fn copy_to(volume: &Path) {
    let data = TEMPLATE.path().join("db");
    let status = Command::new("cp").arg("-a").arg(data).arg(volume).status().unwrap();
    assert!(status.success(), "cannot copy the template: {status}");
}
