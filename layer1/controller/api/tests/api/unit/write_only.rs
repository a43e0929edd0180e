//! Unit tests of `write_only`.

use controller_api::write_only::{FillError, fill, has_placeholder, is_placeholder, placeholder};

const MAX_KIB: usize = 512;
const ID: &str = "0f8fad5b-d9cb-469f-a165-70867728950e";

fn fill_one(text: &str, value: &str) -> Result<String, FillError> {
    let (name, mut text) = ("A".to_owned(), text.to_owned());
    fill([(&name, &mut text)], &[(ID.to_owned(), value.to_owned())].into())?;
    Ok(text)
}

#[test]
fn only_complete_placeholders_are_replaced_and_only_once() {
    let own = placeholder(ID);
    let start = own.strip_suffix(&format!("{ID}]")).unwrap();
    let other = format!("{start}{}] {start}x] {start}{ID}", "é".repeat(20));
    assert_eq!(fill_one(&format!("{other}{own}:{own}"), "v"), Ok(format!("{other}v:v")));
    assert_eq!(fill_one(&own, &format!("<{own}>")), Ok(format!("<{own}>")));
    assert!(is_placeholder(&own) && !is_placeholder(&own.repeat(2)));
    assert!(!has_placeholder(&other));
    assert_eq!(fill_one(&own.replace('0', "1"), "v"), Err(FillError::Unknown("A".to_owned())));
    let large = fill_one(&own.repeat(MAX_KIB + 1), &"x".repeat(1024));
    assert_eq!(large, Err(FillError::TooLarge("A".to_owned())));
}
