//! Unit tests of `references`.

use controller_api::references::{resolve, set, unset_dangling};
use controller_api::{ProcessType, Release, Variable};

use super::resource_variables::vars;

/// A release with the process type `web`. A name of the form `web/NAME` is one of its variables.
fn release(env: &str, references: &str) -> Release {
    let processes = [("web".to_owned(), ProcessType::default())].into();
    let mut release = Release { processes, ..Release::default() };
    let variable = |key: &str| {
        let (process_type, name) = key.split_once('/').unwrap_or(("", key));
        Variable::new(process_type, name)
    };
    for (key, value) in vars(env) {
        variable(&key).set(&mut release, Some(value));
    }
    for (key, template) in vars(references) {
        set(&mut release, &variable(&key), template);
    }
    release
}

#[test]
fn only_templates_are_expanded() {
    let mut release = release(
        "HOST=h LITERAL=${HOST} web/HOST=own",
        "A=${B}/$${HOST}/$HOST B=x${HOST}${LITERAL} web/B=${B}+${HOST}",
    );
    resolve(&mut release).unwrap();
    let expected = "HOST=h LITERAL=${HOST} A=xh${HOST}/${HOST}/$HOST B=xh${HOST}";
    assert_eq!(release.env, vars(expected));
    assert_eq!(release.processes["web"].env, vars("HOST=own B=xh${HOST}+own"));
}

#[test]
fn invalid_references_are_explained() {
    let chain = |length: usize, template: &dyn Fn(usize) -> String| -> String {
        (1..=length).map(|at| format!("V{at:02}={} ", template(at - 1))).collect()
    };
    let single = |at: usize| format!("${{V{at:02}}}");
    assert_eq!(resolve(&mut release("V00=x", &chain(16, &single))), Ok(()));
    for (references, message) in [
        ("A=${NOPE}", "A refers to NOPE, which is not set"),
        ("A=${A}", "references form a cycle: A -> A"),
        ("A=${B} B=${C} C=${B}", "references form a cycle: B -> C -> B"),
        ("A=${V00", "invalid reference in A"),
        ("web/A=${V00:-x}", "invalid reference in A of web"),
        ("A=$V00", "the value of A refers to no variable"),
        (&chain(17, &single), "V17 is part of a chain of more than 16"),
        (&chain(16, &|at| single(at).repeat(10)), "cannot resolve V06: "),
    ] {
        let error = resolve(&mut release("V00=x", references)).unwrap_err().to_string();
        assert!(error.starts_with(message), "{references}: {error}");
    }
}

#[test]
fn references_to_removed_variables_are_unset() {
    let mut release = release("KEPT=1", "A=${B} B=${GONE} C=${KEPT} web/D=${A}");
    assert_eq!(unset_dangling(&mut release), ["B", "A", "D of web"]);
    resolve(&mut release).unwrap();
    assert_eq!((&release.env, release.meta.len()), (&vars("KEPT=1 C=1"), 1));
}
