//! Measures the resident memory of the history. It is the only test of its program, so nothing else allocates.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::print_stdout, reason = "it is a benchmark too")]

use series::{Key, MAX_SERIES, Sample, Store};

#[expect(clippy::disallowed_methods, reason = "the kernel reports the memory in a file")]
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.split_whitespace().next().unwrap().parse::<u64>().unwrap() * 1024
}

#[test]
fn history_memory_is_bounded() {
    let before = resident_bytes();
    let mut store = Store::new([1; 13]);
    let mut fill = |types: usize| {
        for number in 0..types {
            let key = Key { owner: format!("{number:036}"), name: "web".to_owned() };
            // Two samples a month apart overwrite every slot.
            for now in [1_800_000_000, 1_803_000_000] {
                store.record(key.clone(), now, &Sample::default());
            }
        }
        let bytes = resident_bytes().saturating_sub(before);
        println!("{types} process types: {:.1} MB", bytes as f64 / 1e6);
        bytes
    };
    assert!(fill(20) < 4_000_000);
    assert!((50_000_000..=64_000_000).contains(&fill(MAX_SERIES)));
    assert!(fill(2 * MAX_SERIES) <= 64_000_000);
}
