//! Compares the encryption with that of the `age` program.

use std::process::Command;

use super::*;

/// The bytes of plaintext in each chunk but the last, and of the tag that follows it.
const CHUNK: usize = 64 << 10;
const TAG: usize = 16;

fn encrypt(recipients: &[Recipient], text: &[u8]) -> Vec<u8> {
    let mut encryptor = Encryptor::new(recipients, Vec::new()).unwrap();
    text.chunks(10_000).for_each(|part| encryptor.write_all(part).unwrap());
    encryptor.finish().unwrap()
}

fn decrypted(identities: &[Identity], file: &[u8]) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    decrypt(identities, file, &mut text).map(|()| text).map_err(|error| error.to_string())
}

#[test]
fn files_and_keys_are_exchanged_with_the_age_program() {
    let directory = tempfile::tempdir().unwrap();
    let write =
        |name, content: &[u8]| std::fs::write(directory.path().join(name), content).unwrap();
    let run = |program, args: &[&str]| {
        let done = Command::new(program).args(args).current_dir(&directory).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    };
    let (ours, file) = (Identity::generate(), run("age-keygen", &[]));
    let theirs = Identity::parse_file(std::str::from_utf8(&file).unwrap()).unwrap();
    write("ours", ours.expose().as_bytes());
    write("theirs", &file);
    let public = String::from_utf8(run("age-keygen", &["-y", "theirs"])).unwrap();
    let recipients = [ours.recipient(), public.trim().parse().unwrap()];
    assert_eq!(theirs[0].recipient(), recipients[1]);
    for size in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 300 * CHUNK + 7] {
        let text: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(size / 251 + 1)[..size].into();
        write("encrypted", &encrypt(&recipients, &text));
        for key in ["ours", "theirs"] {
            assert!(run("age", &["-d", "-i", key, "encrypted"]) == text, "{size} bytes, {key}");
        }
        write("plain", &text);
        let file = run("age", &["-r", &recipients[0].to_string(), "-r", public.trim(), "plain"]);
        assert!(decrypted(&theirs, &file).unwrap() == text, "{size} bytes");
    }
}

/// Version 0.6.0 did not write this file: a script with the byte layout of its encryptor did. It has two chunks.
#[test]
fn a_file_in_the_layout_of_0_6_opens() {
    let key = Identity::parse_file(include_str!("../../tests/data/layout-0.6.identity")).unwrap();
    let file = include_bytes!("../../tests/data/layout-0.6.age");

    let text = Vec::from_iter((0..=250_u8).cycle().take(CHUNK + 7));
    assert!(decrypted(&key, file).unwrap() == text);
}

#[test]
fn changed_and_truncated_files_and_other_keys_are_refused() {
    let [key, other] = [(); 2].map(|()| [Identity::generate()]);
    let file = encrypt(&[key[0].recipient()], &vec![7; 2 * CHUNK]);
    assert_eq!(decrypted(&other, &file).unwrap_err(), "the file is not encrypted to this key");
    for at in (0..220).chain([CHUNK, file.len() - CHUNK - TAG, file.len() - 1]) {
        assert!(decrypted(&key, &file[..at]).is_err(), "truncated at {at}");
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(decrypted(&key, &changed).is_err(), "changed at {at}");
    }
    assert!(decrypted(&key, &[&file[..], b"x"].concat()).is_err());
}

#[test]
fn a_stored_file_key_opens_only_its_file() {
    let key = [Identity::generate()];
    let [file, other] = [(); 2].map(|()| encrypt(&[key[0].recipient()], b"text"));
    let (file_key, offset) = FileKey::read(&key, &file).unwrap();
    assert_eq!(offset as usize, file.len() - "text".len() - TAG);

    // The form in which restores store it.
    let stored = serde_json::json!({
        "secret": file_key.secret.to_vec(),
        "salt": file[..offset as usize].last_chunk::<16>().unwrap(),
    });
    assert_eq!(serde_json::to_value(&file_key).unwrap(), stored);
    let file_key: FileKey = serde_json::from_value(stored).unwrap();
    assert_eq!(io::read_to_string(file_key.open(&file[..]).unwrap()).unwrap(), "text");
    assert!(file_key.open(&other[..]).is_err());
}

#[test]
fn mistyped_and_weak_keys_are_refused() {
    let key = Identity::generate();
    let text = key.recipient().to_string();
    let mistyped =
        format!("age1{}{}", if text.starts_with("age1q") { 'p' } else { 'q' }, &text[5..]);
    let zero = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z";
    for wrong in ["", "age1", &text[..61], &format!("{text}q"), &mistyped, &key.expose(), zero] {
        assert_eq!(wrong.parse::<Recipient>(), Err(KeyError::Recipient), "{wrong}");
    }
    assert!(Identity::parse_file("# a comment\n").is_err() && Identity::parse_file(&text).is_err());
}
