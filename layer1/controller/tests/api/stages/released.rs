//! The progress of unfinished operations as version 0.5.0 (ee235db6) stored it.

use fixture::TestCluster;
use kit_ids::OperationId;

/// Removes the fields that later versions have added. Never extend these lists.
pub(super) async fn store_as_0_5_0(cluster: &TestCluster, table: &str, id: &OperationId) {
    let fields = match table {
        "operations" => {
            "stage attempts is_uncertain server has_created has_attached has_unset deployment messages before \
             moving has_unsettled_copies switched targets error"
        }
        "restores" => {
            "stage attempts backup source source_team target plan stopped deadline polls switched error"
        }
        "compose_operations" => "stage services artifacts retried changed last_delay errors",
        _ => panic!("0.5.0 has no table {table}"),
    };
    let query = format!(
        "UPDATE {table} SET progress = (SELECT jsonb_object_agg(key, value) FROM jsonb_each(progress) \
           WHERE key = ANY(string_to_array('{fields}', ' '))) WHERE id = '{id}'"
    );
    cluster.sql(&query).await;
}
