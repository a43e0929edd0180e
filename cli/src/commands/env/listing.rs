//! The output of `flynn env`, which both a shell and `flynn env set --file` can read back.

/// `NAME=value`, with quotes where a shell needs them.
pub fn line(name: &str, value: &str) -> String {
    controller_api::env_file::line(&kit_terminal::printable_line(name), value)
}
