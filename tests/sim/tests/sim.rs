//! Runs the fixed seeds of every model. The README tells how to run others.

use std::panic::catch_unwind;

use sim::chain::Flaw;
use sim::{Trace, explore};

#[test]
fn registry() {
    explore("registry", 0..150, sim::registry::run);
}

#[test]
fn overlay() {
    explore("overlay", 0..200, sim::overlay::run);
}

#[test]
fn fleet() {
    explore("fleet", 0..80, sim::fleet::run);
}

#[test]
fn chain() {
    explore("chain", 0..150, sim::chain::run);
}

#[test]
fn scaling() {
    explore("scaling", 0..40, sim::scaling::run);
}

#[test]
fn stand_ins_for_one_server() {
    explore("stand_ins_for_one", 0..40, |seed, trace| sim::stand_ins::run(1, seed, trace));
}

#[test]
fn stand_ins_for_two_servers() {
    explore("stand_ins_for_two", 0..40, |seed, trace| sim::stand_ins::run(2, seed, trace));
}

#[test]
fn stand_ins_for_three_servers() {
    explore("stand_ins_for_three", 0..40, |seed, trace| sim::stand_ins::run(3, seed, trace));
}

#[test]
fn a_chain_with_a_flaw_is_caught() {
    for flaw in [Flaw::NoSync, Flaw::NotDetached, Flaw::IncompleteCopy, Flaw::ForgottenGeneration] {
        let caught = (0..300).any(|seed| {
            let result = catch_unwind(|| sim::chain::run_with(flaw, seed));
            let text = result.err().and_then(|panic| panic.downcast::<String>().ok());
            let is_loss = |text: &str| text.contains("without") || text.contains("does not have");
            text.is_some_and(|text| is_loss(&text))
        });
        assert!(caught, "no seed notices {flaw:?}");
    }
}

#[test]
fn one_seed_gives_one_history() {
    for run in [sim::registry::run, sim::overlay::run, sim::fleet::run, sim::chain::run] {
        let history = || {
            let trace = Trace::recording();
            run(7, &trace);
            trace.lines()
        };
        let first = history();
        assert!(first.len() > 50, "something happened");
        assert!(first == history(), "the same seed, another history");
    }
}
