//! Maps the user and group IDs of an image into the range that a job's user namespace has. The result depends on the ID
//! alone, so file owners, account files and USER agree, whichever layer or component they come from. Stored layers and
//! volumes contain the results, so the function must never change.

/// The highest user or group ID in a job.
pub const MAX_ID: u32 = 65_535;
/// Debian reserves 65000 to 65533. The IDs from 65532 are in use for `nonroot`, `nogroup` and `nobody`.
const FIRST_MAPPED: u32 = 65_000;
/// A prime, so that round IDs such as 100000 and 200000 stay different.
const MAPPED_IDS: u64 = 521;

/// The ID in a job: `id` itself up to [`MAX_ID`], otherwise one from 65000 to 65520.
pub fn map_id(id: u64) -> u32 {
    u16::try_from(id).map_or(FIRST_MAPPED + (id % MAPPED_IDS) as u32, u32::from)
}

/// Maps `text` if it is a number above [`MAX_ID`].
pub fn map_high_id(text: &str) -> Option<u32> {
    text.parse::<u64>().ok().filter(|id| *id > u64::from(MAX_ID)).map(map_id)
}

/// A file that gives names to IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountFile {
    Passwd,
    Group,
}

impl AccountFile {
    /// Recognizes a path relative to the image's root.
    pub fn from_path(path: &[u8]) -> Option<Self> {
        match path {
            b"etc/passwd" => Some(Self::Passwd),
            b"etc/group" => Some(Self::Group),
            _ => None,
        }
    }

    /// Maps the IDs in the file's content, and keeps all other bytes.
    pub fn map_ids(self, content: &[u8]) -> Vec<u8> {
        let id_fields = if self == Self::Passwd { 2..4 } else { 2..3 };
        let map_line = |line: &[u8]| {
            let fields = line.split(|byte| *byte == b':').enumerate().map(|(at, field)| {
                let id = str::from_utf8(field).ok().filter(|_| id_fields.contains(&at));
                id.and_then(map_high_id).map_or_else(|| field.to_vec(), |id| id.to_string().into())
            });
            fields.collect::<Vec<Vec<u8>>>().join(&b':')
        };
        content.split(|byte| *byte == b'\n').map(map_line).collect::<Vec<_>>().join(&b'\n')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_high_ids_change() {
        let ids = [0, 65_535, 65_536, 1_000_650_000, 1_516_583_083, u64::MAX];
        assert_eq!(ids.map(map_id), [0, 65_535, 65_411, 65_207, 65_015, 65_142]);
    }

    #[test]
    fn account_files_keep_their_names() {
        let passwd = b"root:x:0:0::/:\n65536:x:65536:65536:\xff:/:\n\nbroken";
        let want = b"root:x:0:0::/:\n65536:x:65411:65411:\xff:/:\n\nbroken";
        assert_eq!(AccountFile::Passwd.map_ids(passwd), want);
        assert_eq!(AccountFile::Group.map_ids(b"app:x:65536:65536\n"), b"app:x:65411:65536\n");
    }
}
