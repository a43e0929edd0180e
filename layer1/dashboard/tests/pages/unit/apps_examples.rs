//! Tests of `pages::apps::examples`.

use std::collections::BTreeSet;
use std::path::Path;

use dashboard::internals::apps_examples::ALL;

#[test]
fn archives_have_all_files_of_their_examples() {
    for example in ALL {
        let bytes = example.archive();
        let mut archive = tar::Archive::new(&*bytes);
        let name = |entry: tar::Entry<'_, _>| entry.path().unwrap().as_os_str().to_owned();
        let mut got: BTreeSet<_> = archive.entries().unwrap().map(|it| name(it.unwrap())).collect();
        got.insert("README.md".into());
        let directory =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(example.name);
        let want = directory.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(got, want, "{}", example.name);
    }
}
