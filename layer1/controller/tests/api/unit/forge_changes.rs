//! Unit tests of `integrations::forges::changes`.

use controller::internals::forge_changes::descends_by_first_parents;
use serde_json::json;

#[test]
fn a_merge_that_may_discard_the_deployed_commit_is_not_compared() {
    let commit = |id, parents: [&str; 2]| json!({"sha": id, "parents": parents.map(|it| json!({"sha": it}))});
    let merged = [commit("c", ["b", "x"]), commit("b", ["a", "y"])];
    assert!(descends_by_first_parents(&merged, "a", "c"));
    assert!(!descends_by_first_parents(&merged, "x", "c"));
}
