//! Unit tests of `deployment`.

use controller_api::DeploymentRequests;
use controller_api::internals::grouped;

#[test]
fn requests_are_reported_unless_there_were_none() {
    let sentence = |total, failed| DeploymentRequests { total, failed, incomplete: 0 }.sentence();
    assert_eq!(sentence(4120, 0).unwrap(), "4,120 requests during the deployment, 0 failed");
    assert_eq!(sentence(1, 1).unwrap(), "1 request during the deployment, 1 failed");
    assert_eq!(sentence(0, 0), None);
    let hung = |failed| DeploymentRequests { total: 9, failed, incomplete: 3 }.sentence();
    assert_eq!(hung(0).unwrap(), "9 requests during the deployment, 3 aborted or still open");
    assert!(hung(2).unwrap().ends_with(", 2 failed, 3 more aborted or still open"));
    assert_eq!(grouped(1_002_003), "1,002,003");
}
