//! Unit tests of `apps::jobs::original_client`.

use controller::internals::original_client::{BLOB_STORE_URL, file_job};

#[test]
fn only_transfers_of_layers_and_manifests_are_translated() {
    let layer = "/slugs/layers/0a.squashfs";
    let put = Some("put /slugs/layers/0a.squashfs");
    for (options, name, want) in [
        (
            "--include --http1.1 --location --raw",
            layer,
            Some("get /slugs/layers/0a.squashfs --include"),
        ),
        ("--request PUT --upload-file -", layer, put),
        ("-XPUT --data-binary @-", layer, put),
        ("-T -", "/tarreceive/images/0a.json", Some("put /tarreceive/images/0a.json")),
        ("-X DELETE", layer, None),
        ("-s", "/repos/0a.tar", None),
        ("-s", "/slugs/layers/../../repos/0a.squashfs", None),
        ("-s", ".example/slugs/layers/0a.squashfs", None),
    ] {
        let curl = format!("curl {options} {BLOB_STORE_URL}{name}");
        let args = file_job(&curl.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(args.map(|args| args[2..].join(" ")).as_deref(), want, "{curl}");
    }
}
