//! Checks that a set of master keys can open a copy of the database.

use std::collections::BTreeSet;

use crate::MasterKey;

/// `data_keys` has a line `MASTER_KEY_ID|WRAPPED` for each data key, and `master_keys` has their texts. Returns the ID
/// from the first line that none of them opens.
pub fn missing_master_key<'a>(
    data_keys: &'a str,
    master_keys: &BTreeSet<String>,
) -> Option<&'a str> {
    let keys: Vec<_> =
        master_keys.iter().filter_map(|key| MasterKey::from_text(key).ok()).collect();
    let mut lines = data_keys.lines().map(|line| line.split_once('|').unwrap_or((line, "")));
    lines
        .find(|(_, wrapped)| keys.iter().all(|key| key.unwrap_key(wrapped).is_err()))
        .map(|it| it.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DataKey;

    #[test]
    fn a_missing_or_wrong_master_key_is_named() {
        let [right, wrong] = [(); 2].map(|()| MasterKey::generate().unwrap());
        let wrapped = right.wrap_key(&DataKey::generate().unwrap()).unwrap();
        let data_keys = format!("{}|{wrapped}\n", right.id());
        let mut keys = BTreeSet::from([wrong.to_text(), "damaged".to_owned()]);
        assert_eq!(missing_master_key("", &keys), None);
        assert_eq!(missing_master_key(&data_keys, &keys), Some(right.id()));
        keys.insert(right.to_text());
        assert_eq!(missing_master_key(&data_keys, &keys), None);
    }
}
