//! Variables whose values are stored outside releases: write-only ones, and the shared ones of teams.

pub(crate) mod shared;
pub(crate) mod uses;
pub(crate) mod write_only;

use controller_api::check_variable_name;
use controller_api::write_only::has_placeholder;

use crate::error::{Error, Result};

const MAX_NAME: usize = 255;
const MAX_VALUE_KIB: usize = 32;

/// Checks a shared or write-only variable. No message contains the value.
fn check(name: &str, value: &str) -> Result<()> {
    check_name(name)?;
    let problem = if value.contains('\0') {
        "contains a NUL character".to_owned()
    } else if value.len() > MAX_VALUE_KIB << 10 {
        format!("exceeds {MAX_VALUE_KIB} KiB, the limit for shared and write-only variables")
    } else if has_placeholder(value) {
        "contains the placeholder of a write-only value: use the value itself".to_owned()
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("the value of {name} {problem}")))
}

fn check_name(name: &str) -> Result<()> {
    if name.len() > MAX_NAME {
        let text = format!(
            "the name of a shared or write-only variable can have at most {MAX_NAME} bytes"
        );
        return Err(Error::invalid(text));
    }
    check_variable_name(name).map_err(Error::invalid)
}

fn named_twice(name: &str) -> Error {
    Error::invalid(format!("the request changes {name} in more than one way"))
}
