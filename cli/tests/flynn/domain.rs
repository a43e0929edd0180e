//! Tests of `flynn cluster migrate-domain`. The cluster tests cover a successful migration.

use serde_json::json;

use crate::controller::Controller;
use crate::invocation::TestUser;

#[tokio::test]
async fn a_migration_that_has_not_reached_its_domain_changes_no_configuration() {
    for (status, error) in [
        (
            json!({"domain": "old.test", "migrating_to": "new.test", "error": "no disk"}),
            "the migration has stopped: no disk",
        ),
        (json!({"domain": "old.test"}), "the cluster's domain is old.test, not new.test"),
    ] {
        let controller = Controller::start().await;
        controller.answer("GET /domain", &status.to_string()).answer("PUT /domain", "{}");
        let user = TestUser::with(&controller);
        let before = user.read_rc();
        let declined = user.flynn_answering("cluster migrate-domain new.test", "no\n").await;
        assert!(declined.out.ends_with("Aborted\n"), "{declined:?}");
        let failed = user.flynn("cluster migrate-domain -y New.Test").await;
        assert!(failed.status == 1 && failed.err.contains(error), "{failed:?}");
        assert_eq!(user.read_rc(), before);
    }
}
