//! Tests of `prompt::secret`.

use cli::internals::prompt_secret::{INTERRUPTED, read_keys};

#[test]
fn secrets_can_be_edited_and_interrupted() {
    let read = |keys: &str| read_keys(&mut keys.as_bytes()).map_err(|error| error.status());
    assert_eq!(read("a b\rnext").unwrap(), "a b");
    assert_eq!(read("\x7fxx\x15aé\x7fü\r").unwrap(), "aü");
    assert_eq!(read("abc\x03"), Err(INTERRUPTED));
}
