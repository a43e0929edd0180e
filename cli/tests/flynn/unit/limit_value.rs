//! Tests of `commands::limit::value`.

use cli::internals::limit_value::parse;

#[test]
fn units_are_parsed_or_inferred() {
    for (text, want) in [
        ("memory=512MB", 512 << 20),
        ("memory=512Mi", 512 << 20),
        ("memory=512", 512 << 20),
        ("memory=1g", 1 << 30),
        ("memory=1.5GiB", 3 << 29),
        ("memory=536870912", 512 << 20),
        ("temp_disk=200", 200 << 20),
        ("cpu=1000", 1000),
        ("cpu=750", 750),
        ("cpu=2k", 2000),
        ("cpu=500m", 500),
        ("cpu=0.5", 500),
        ("cpu=1.25", 1250),
        ("cpu=1", 1000),
        ("cpu=4", 4000),
        ("max_fd=12k", 12_000),
    ] {
        assert_eq!(parse(text).unwrap().value, want, "{text}");
    }
}

#[test]
fn inferred_units_are_reported() {
    let note = |text| parse(text).unwrap().note;
    assert_eq!(note("memory=512").as_deref(), Some("memory=512 is interpreted as memory=512MB"));
    assert_eq!(note("cpu=2").as_deref(), Some("cpu=2 is interpreted as 2 CPUs (cpu=2000)"));
    assert_eq!(note("cpu=500"), None);
    assert_eq!(note("cpu=0.5"), None);
    assert_eq!(note("memory=512MB"), None);
}

#[test]
fn invalid_limits_are_rejected_with_an_example() {
    for (text, want) in [
        ("x=1", "invalid resource limit type: [\"x\" \"1\"]"),
        ("memory", "invalid resource limit: \"memory\""),
        (
            "memory=zz",
            "invalid resource limit value: \"zz\"\nhint: for example memory=512MB or memory=1.5GB",
        ),
        (
            "memory=",
            "invalid resource limit value: \"\"\nhint: for example memory=512MB or memory=1.5GB",
        ),
        (
            "memory=-1",
            "invalid resource limit value: \"-1\"\nhint: for example memory=512MB or memory=1.5GB",
        ),
        (
            "memory=100KB",
            "memory=100KB is too low to start a process\nhint: for example memory=512MB or memory=1.5GB",
        ),
        ("max_fd=0", "max_fd=0 is too low to start a process\nhint: for example max_fd=10000"),
        (
            "max_fd=9000000",
            "invalid resource limit value: \"9000000\"\nhint: for example max_fd=10000",
        ),
    ] {
        assert_eq!(parse(text).unwrap_err().to_string(), want);
    }
    for text in [
        "cpu=0",
        "cpu=0.001",
        "cpu=-1",
        "cpu=1e3",
        "cpu=500000000",
        "cpu=half",
        "cpu=5m",
        "cpu=NaN",
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(
            error.ends_with("for example cpu=0.5 for half a CPU, or cpu=500 in millicores"),
            "{text}"
        );
    }
}
