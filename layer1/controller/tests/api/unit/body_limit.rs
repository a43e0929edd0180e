//! Unit tests of `request::body_limit`.

use std::sync::Arc;

use controller::internals::body_limit::{Admission, BodyLimit, MAX_VALUES, Meter};
use kit_shares::Shares;

fn meter(limit: BodyLimit, caller: &str, memory: &Shares) -> Meter {
    let _slot = Arc::new(Shares::new(1, 1).try_take(caller).unwrap());
    let admission = Admission { caller: caller.to_owned(), memory: memory.clone(), _slot };
    Meter::new(limit, Some(admission), Arc::default())
}

#[test]
fn large_bodies_share_the_memory_and_small_ones_need_none() {
    let memory = Shares::new(96 << 20, 64 << 20);
    let mut largest = "0,".repeat(MAX_VALUES).into_bytes();
    largest.resize(4 << 20, b' ');
    let add = |caller, body: &[u8]| {
        let mut meter = meter(BodyLimit::LARGE, caller, &memory);
        meter.add(body).map(|()| meter).map_err(|refusal| refusal.to_string())
    };
    let first = add("red", &largest).unwrap();
    assert!(add("red", &largest).err().unwrap().contains("64 MiB of memory for this caller"));
    assert!(add("blue", &largest).err().unwrap().contains("96 MiB of memory for all callers"));
    assert!(add("red", &largest[..500]).unwrap().usage.lock().memory.is_empty());
    drop(first);
    assert!(add("blue", &largest).is_ok());
}

#[test]
fn only_the_values_of_json_are_counted() {
    let (memory, commas) = (Shares::new(64 << 20, 64 << 20), ",".repeat(MAX_VALUES + 1));
    let is_accepted = |limit, body: String| {
        let mut meter = meter(limit, "red", &memory);
        body.as_bytes().chunks(3).all(|chunk| meter.add(chunk).is_ok())
    };
    assert!(is_accepted(BodyLimit::LARGE, format!(r#"["\"{commas}"]"#)));
    assert!(!is_accepted(BodyLimit::LARGE, format!(r#"["\\"{commas}]"#)));
    assert!(is_accepted(BodyLimit::ARCHIVE, commas.clone()));
    assert!(is_accepted(BodyLimit::LAYERS, format!("{{}}\n{commas}")));
    assert!(!is_accepted(BodyLimit::LAYERS, format!("{commas}\n")));
}
