//! User and group IDs above the range of jobs. Those in `USER` and `--chown` are mapped as the registry maps the owners
//! of files. Those in commands and variables cannot be, and get a warning.

use kit_oci::{MAX_ID, map_high_id};

use super::Translator;
use crate::dockerfile::syntax::Instruction;

/// The commands whose numeric arguments are IDs.
const COMMANDS: [&str; 8] =
    ["addgroup", "adduser", "chgrp", "chown", "groupadd", "groupmod", "useradd", "usermod"];

impl Translator<'_> {
    pub(super) fn map_owners(&mut self, instruction: &mut Instruction) {
        if instruction.keyword == "USER" {
            instruction.rest = map_owner(&instruction.rest);
        }
        for (_, owner) in instruction.flags.iter_mut().filter(|(name, _)| name == "chown") {
            *owner = map_owner(owner);
        }
        if let Some(id) = unmapped_id(instruction) {
            let text = format!(
                "files cannot be given to the ID {id} during a build, and keep their owner: \
                 use an ID up to {MAX_ID}"
            );
            self.warn(instruction, &text);
        }
    }
}

/// Maps the numbers in `USER[:GROUP]`.
fn map_owner(owner: &str) -> String {
    if owner.contains('$') {
        return owner.to_owned();
    }
    let map = |part: &str| map_high_id(part).map_or_else(|| part.to_owned(), |id| id.to_string());
    owner.split(':').map(map).collect::<Vec<_>>().join(":")
}

fn unmapped_id(instruction: &Instruction) -> Option<&str> {
    let lines = std::iter::once(&instruction.rest).chain(&instruction.heredocs);
    let mut parts: Vec<&str> = Vec::new();
    match instruction.keyword.as_str() {
        "RUN" => {
            parts.extend(lines.flat_map(|line| line.split(['&', ';', '|'])));
            parts.retain(|part| part.split_whitespace().any(|word| COMMANDS.contains(&word)));
        }
        "ARG" | "ENV" => {
            parts.extend(instruction.rest.split_whitespace());
            parts.retain(|part| part.contains("UID=") || part.contains("GID="));
        }
        _ => {}
    }
    let mut words = parts.into_iter().flat_map(|part| part.split([' ', '\t', ':', '=', '"']));
    words.find(|word| map_high_id(word).is_some())
}
