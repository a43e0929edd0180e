//! Migrations of released databases: their text must not change, because a database remembers its checksum and refuses
//! another one.

use sha2::{Digest as _, Sha256};

use super::tree::Tree;

/// The migrations of the latest release, in the format of sha256sum(1).
const RELEASED: &str = "tests/data/5ead6789/migrations.sha256";

/// Every released migration that was changed or removed.
pub(super) fn changed(tree: &Tree) -> Vec<String> {
    let released = tree.text(RELEASED).unwrap_or_default();
    let files = released.lines().filter_map(|line| line.split_once("  "));
    let is_changed = |(digest, file): &(&str, &str)| {
        let text = tree.text(file).unwrap_or_default();
        hex::encode(Sha256::digest(text.as_bytes())) != *digest
    };
    files
        .filter(is_changed)
        .map(|(_, file)| format!("{file} was released: restore it, and add a new migration"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_migrations_stay_as_they_are() {
        let digest = hex::encode(Sha256::digest(b"CREATE TABLE a ();"));
        let list = format!("{digest}  V1.sql\n{digest}  V2.sql\n{digest}  V3.sql\n");
        let files = [(RELEASED, list.as_str()), ("V1.sql", "CREATE TABLE a ();"), ("V2.sql", "")];
        let tree = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        let want = ["V2.sql", "V3.sql"]
            .map(|file| format!("{file} was released: restore it, and add a new migration"));
        assert_eq!(changed(&Tree::new(tree.into())), want);
    }
}
