//! The difference between two revisions.

use super::Case;
use crate::{Action, Desired, Value, difference, merge};

const PROJECT: &str = "
    a: {image: 'a:1', command: run s3cret, environment: [KEY=s3cret, SAME=1], volumes: ['./f:/f'], ports: ['80:80']}
    b: {image: b}";

#[test]
fn a_stored_state_has_no_difference_to_its_own_project() {
    let mut case = Case::new().file("f", "s3cret");
    let desired = case.deploy(PROJECT).desired;
    let stored: Desired = serde_json::from_str(&serde_json::to_string(&desired).unwrap()).unwrap();
    let again = case.accept(PROJECT).desired;
    assert_eq!((difference(&stored, &again), &stored), (Vec::new(), &again));
    let created = difference(&Desired::default(), &desired);
    assert!(created.iter().all(|it| it.action == Action::Create && it.source && it.scale));
    let text = format!("{created:?}");
    assert!(text.contains("memory=2GB") && !text.contains("s3cret"), "{text}");
}

#[test]
fn only_what_differs_is_changed() {
    let mut case = Case::new().file("f", "x");
    case.deploy(PROJECT);
    for (from, to, details, flags) in [
        ("a:1", "a:2", "image a:2", (true, true, false, false)),
        ("KEY=s3cret", "KEY=new", "set variables KEY", (false, true, false, false)),
        ("run s3cret", "run new", "set command", (false, true, false, false)),
        ("image: b", "image: b, scale: 3", "replicas 3", (false, false, true, false)),
        (
            ", ports: ['80:80']",
            "",
            "remove route shop-a.flynn.example to port 80",
            (false, true, false, true),
        ),
        ("b: {image: b}", "", "", (false, false, false, false)),
    ] {
        let desired = case.accept(&PROJECT.replace(from, to)).desired;
        let [change] = &difference(&case.stored, &desired)[..] else { panic!("{to}") };
        assert_eq!(change.details.join("; "), details);
        assert_eq!((change.source, change.release, change.scale, change.routes), flags, "{to}");
    }
}

#[test]
fn a_change_in_a_volume_is_conditional() {
    let project = "a: {image: a, volumes: ['./f:/writable', './g:/fixed:ro']}";
    let plan = |text| Case::new().file("f", text).file("g", text).accept(project).desired;
    assert_eq!(
        difference(&plan("old"), &plan("new"))[0].details,
        ["set files /fixed", "set files, unless a job has written them: /writable"]
    );
}

#[test]
fn variables_that_the_file_did_not_change_are_not_edited() {
    let mut case = Case::new().file("f", "x");
    case.deploy(PROJECT);
    let desired = case.accept(&PROJECT.replace("KEY=s3cret", "NEW=1")).desired;
    let edits = merge(&case.stored.services["a"].env, &desired.services["a"].env);
    assert_eq!(edits, [("KEY".into(), None), ("NEW".into(), Some(Value::Text("1".into())))].into());
}
