//! Unit tests of `volume_name`.

use controller_api::{Release, VolumeName, parse_volume_size};

#[test]
fn names_are_normalized_and_validated() {
    for (text, want) in [
        ("web:/data", "web:/data"),
        ("web:/data/", "web:/data"),
        ("my-worker_2:/var//lib/x", "my-worker_2:/var/lib/x"),
        ("web:/app/storage", "web:/app/storage"),
    ] {
        assert_eq!(VolumeName::parse(text).unwrap().to_string(), want);
    }
    for (text, want) in [
        ("/data", "expected TYPE:PATH, for example web:/data"),
        (":/data", "expected a process type"),
        ("web:data", "must be absolute"),
        ("web:/a/../etc", "must not contain . or .."),
        ("web:/", "would hide files"),
        ("web:/app", "would hide files"),
        ("web:/proc/x", "would hide files"),
    ] {
        let error = VolumeName::parse(text).unwrap_err().to_string();
        assert!(error.contains(want), "{text}: {error}");
    }
}

#[test]
fn duplicate_and_nested_paths_are_rejected() {
    let mut release: Release = serde_json::from_str(
        r#"{"artifacts":["0c000000-0000-4000-8000-000000000001"],"processes":{"web":{},"worker":{}}}"#,
    )
    .unwrap();
    let mut add = |text: &str| {
        let added = VolumeName::parse(text).unwrap().add_to(&mut release, 0);
        added.map_err(|error| error.to_string())
    };
    assert_eq!(add("web:/data"), Ok(()));
    assert_eq!(add("web:/database"), Ok(()));
    assert_eq!(add("web:/data").unwrap_err(), "web already has a volume at /data");
    let nested = "web already has a volume at /data, and volumes cannot be nested";
    assert_eq!(add("web:/data/inner").unwrap_err(), nested);
    let unknown = r#"unknown process type "wbe" (available: web, worker)"#;
    assert_eq!(add("wbe:/data").unwrap_err(), unknown);
    let mut empty = Release::default();
    VolumeName::parse("web:/data").unwrap().add_to(&mut empty, 5).unwrap();
    assert_eq!(empty.processes["web"].volumes[0].size, 5);
}

#[test]
fn invalid_sizes_are_rejected() {
    assert_eq!(parse_volume_size("5GB").unwrap(), 5 << 30);
    for text in ["5", "big", "", "1MB"] {
        assert!(
            parse_volume_size(text).unwrap_err().to_string().ends_with("for example 5GB"),
            "{text}"
        );
    }
}
