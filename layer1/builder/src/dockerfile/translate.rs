//! Translates a Dockerfile for Docker's BuildKit into one for buildah 1.39, and finds what cannot be built.

mod copy;
mod owners;
mod run;

use std::collections::{BTreeMap, BTreeSet};

use super::arguments::BuildArguments;
use super::context::Selection;
use super::syntax::{Instruction, Parsed};

/// Docker's instructions, and the flags that buildah has for them.
const INSTRUCTIONS: [(&str, &[&str]); 18] = [
    ("ADD", &["checksum", "chmod", "chown", "exclude"]),
    ("ARG", &[]),
    ("CMD", &[]),
    ("COPY", &["chmod", "chown", "exclude", "from"]),
    ("ENTRYPOINT", &[]),
    ("ENV", &[]),
    ("EXPOSE", &[]),
    ("FROM", &["platform"]),
    ("HEALTHCHECK", &["interval", "retries", "start-interval", "start-period", "timeout"]),
    ("LABEL", &[]),
    ("MAINTAINER", &[]),
    ("ONBUILD", &[]),
    ("RUN", &["mount", "network"]),
    ("SHELL", &[]),
    ("STOPSIGNAL", &[]),
    ("USER", &[]),
    ("VOLUME", &[]),
    ("WORKDIR", &[]),
];
/// The instructions whose variables a shell expands, not the builder.
const COMMANDS: [&str; 6] = ["CMD", "ENTRYPOINT", "HEALTHCHECK", "ONBUILD", "RUN", "SHELL"];

/// What a translation depends on beside the Dockerfile.
pub(super) struct Inputs<'a> {
    pub(super) arguments: &'a BuildArguments,
    /// The arguments that every stage declares.
    pub(super) declarations: &'a [&'a str],
    /// The stage to build; by default, the last.
    pub(super) target: Option<&'a str>,
    /// Reads one of the app's variables.
    pub(super) variable: &'a dyn Fn(&str) -> Option<String>,
}

/// A Dockerfile for buildah, and what its instructions need.
#[derive(Default)]
pub(super) struct Translation {
    pub(super) text: String,
    /// The contents of secret mounts, by ID.
    pub(super) secret_files: BTreeMap<String, String>,
    /// The app's variables in them.
    pub(super) secrets: BTreeMap<String, String>,
    /// Additional build contexts, by name.
    pub(super) contexts: BTreeMap<String, Selection>,
    /// What works differently than with Docker.
    pub(super) warnings: Vec<String>,
}

/// An instruction's replacement, or why it cannot be built and what to write instead.
type Translated = Result<Vec<Instruction>, String>;

struct Translator<'a> {
    inputs: &'a Inputs<'a>,
    out: Translation,
}

#[derive(Debug, Default)]
struct Stage {
    /// In lower case, because Docker ignores the case and buildah does not.
    name: Option<String>,
    instructions: Vec<Instruction>,
    /// The earlier stages that it needs.
    needs: BTreeSet<usize>,
    /// Its last `SHELL`.
    shell: Option<Vec<String>>,
}

/// Fails with one line for each problem.
pub(super) fn translate(parsed: &Parsed, inputs: &Inputs<'_>) -> Result<Translation, String> {
    let first = parsed.instructions.iter().position(|instruction| instruction.keyword != "ARG");
    let (global, rest) = parsed.instructions.split_at(first.ok_or("it has no FROM instruction")?);
    if let Some(Instruction { line, keyword, .. }) = rest.first().filter(|it| it.keyword != "FROM")
    {
        return Err(format!("line {line}: expected FROM or ARG, found {keyword}"));
    }
    let stages = stages(rest);
    let used = used_stages(&stages, inputs.target)?;
    let mut translator = Translator { inputs, out: Translation::default() };
    if let Some(image) = parsed.frontend.as_ref().filter(|it| !it.contains("docker/dockerfile")) {
        translator
            .out
            .warnings
            .push(format!("Ignoring `# syntax={image}`: only Docker's own syntax is supported"));
    }
    let global: String = global.iter().map(|it| with_colons(it.clone()).to_string()).collect();
    // buildah warns of an argument unless an ARG begins with its name.
    let mut text = format!("# escape={}\n", parsed.escape);
    text.extend(inputs.arguments.0.keys().map(|name| format!("ARG {name}\n")));
    text.push_str(&global);
    let mut problems = Vec::new();
    for (at, stage) in stages.into_iter().enumerate() {
        for instruction in stage.instructions {
            let line = instruction.line;
            if !used.contains(&at) {
                // buildah skips the stage, but numbers the others by their position.
                text.extend((instruction.keyword == "FROM").then(|| instruction.to_string()));
                continue;
            }
            // buildah's cache compares the values of arguments for RUN only, so `ENV A=$A` would keep its first value.
            // It also ignores the heredocs of a RUN that has arguments.
            let fingerprint = format!(
                "ARG flynn_{:016x}=1\n",
                inputs.arguments.fingerprint(&global, &instruction)
            );
            let (before, after) = match instruction.keyword.as_str() {
                "RUN" if !instruction.heredocs.is_empty() => (fingerprint, String::new()),
                "ARG" => (String::new(), fingerprint),
                "FROM" if !inputs.declarations.is_empty() => {
                    (String::new(), format!("ARG {}\n", inputs.declarations.join(" ")))
                }
                _ => Default::default(),
            };
            match translator.instruction(instruction) {
                Ok(new) => text.extend(new.iter().map(|new| format!("{before}{new}{after}"))),
                Err(problem) => problems.push(format!("line {line}: {problem}")),
            }
        }
    }
    if problems.is_empty() {
        Ok(Translation { text, ..translator.out })
    } else {
        Err(problems.join("\n"))
    }
}

/// Splits instructions that begin with `FROM` into stages, and resolves the references between them.
fn stages(instructions: &[Instruction]) -> Vec<Stage> {
    let mut stages: Vec<Stage> = Vec::new();
    for group in instructions.chunk_by(|_, next| next.keyword != "FROM") {
        let mut stage = Stage::default();
        for instruction in group {
            let instruction = stage.add(instruction.clone(), &stages);
            stage.instructions.push(instruction);
        }
        stages.push(stage);
    }
    stages
}

impl Stage {
    fn add(&mut self, mut instruction: Instruction, earlier: &[Self]) -> Instruction {
        for (name, value) in &mut instruction.flags {
            if name == "from" {
                *value = self.refer(value, earlier);
            } else if name == "mount" {
                let options = value.split(',').map(|option| match option.strip_prefix("from=") {
                    Some(source) => format!("from={}", self.refer(source, earlier)),
                    None => option.to_owned(),
                });
                *value = options.collect::<Vec<_>>().join(",");
            }
        }
        match (instruction.keyword.as_str(), &self.shell) {
            ("FROM", _) => {
                let mut words = instruction.list();
                if let Some(base) = words.first_mut() {
                    *base = self.refer(base, earlier);
                    let parent = earlier.iter().find(|stage| stage.name.as_ref() == Some(&*base));
                    self.shell = parent.and_then(|parent| parent.shell.clone());
                }
                if let Some(name) = words.get_mut(2).filter(|name| !name.contains('$')) {
                    name.make_ascii_lowercase();
                    self.name = Some(name.clone());
                }
                instruction.rest = words.join(" ");
            }
            ("SHELL", _) => self.shell = instruction.json(),
            // buildah uses the shell for RUN only.
            ("CMD" | "ENTRYPOINT", Some(shell))
                if instruction.json().is_none() && !instruction.rest.is_empty() =>
            {
                let command = [&shell[..], std::slice::from_ref(&instruction.rest)].concat();
                instruction.set_list(&command);
            }
            _ => {}
        }
        instruction
    }

    /// Records that this stage needs an earlier stage or an image, and returns the name for buildah.
    fn refer(&mut self, name: &str, earlier: &[Self]) -> String {
        let lower = name.to_ascii_lowercase();
        let found = earlier.iter().rposition(|stage| stage.name.as_ref() == Some(&lower));
        self.needs.extend(found.or(name.parse().ok().filter(|at| *at < earlier.len())));
        // A name with a variable may be that of any stage, and so may a stage whose name has one.
        let has_variable = |stage: &Self| {
            stage
                .instructions
                .first()
                .is_some_and(|from| from.list().get(2).is_some_and(|name| name.contains('$')))
        };
        self.needs.extend(
            (0..earlier.len()).filter(|at| name.contains('$') || has_variable(&earlier[*at])),
        );
        if found.is_some() { lower } else { name.to_owned() }
    }
}

/// The target and the stages that it needs. Docker does not build the others, so they may contain anything.
fn used_stages(stages: &[Stage], target: Option<&str>) -> Result<BTreeSet<usize>, String> {
    let last = match target {
        None => stages.len().saturating_sub(1),
        Some(target) => {
            let found = stages.iter().position(|stage| stage.name.as_deref() == Some(target));
            found.ok_or_else(|| {
                let names: Vec<_> =
                    stages.iter().filter_map(|stage| stage.name.as_deref()).collect();
                format!(
                    "it has no stage {target:?} to build. Its named stages are: {}",
                    names.join(", ")
                )
            })?
        }
    };
    let mut used = BTreeSet::from([last]);
    for (at, stage) in stages.iter().enumerate().rev() {
        if used.contains(&at) {
            used.extend(&stage.needs);
        }
    }
    Ok(used)
}

impl Translator<'_> {
    fn instruction(&mut self, mut instruction: Instruction) -> Translated {
        self.map_owners(&mut instruction);
        let known = INSTRUCTIONS.iter().find(|(keyword, _)| *keyword == instruction.keyword);
        let (keyword, flags) =
            known.ok_or_else(|| format!("unknown instruction {}", instruction.keyword))?;
        let translated = match *keyword {
            "ADD" | "COPY" => self.copy(with_colons(instruction))?,
            "RUN" => self.run(instruction)?,
            _ => vec![with_colons(instruction)],
        };
        let mut used = translated.iter().flat_map(|instruction| &instruction.flags);
        match used.find(|(name, _)| !flags.contains(&name.as_str())) {
            Some((name, _)) => Err(format!("{keyword} --{name} is not supported: remove it")),
            None => Ok(translated),
        }
    }

    fn warn(&mut self, instruction: &Instruction, text: &str) {
        self.out.warnings.push(format!("line {}: {text}", instruction.line));
    }
}

/// Rewrites `${A-b}`, `${A+b}` and `${A?b}`, which buildah knows only with a colon. They differ if `A` is empty.
fn with_colons(mut instruction: Instruction) -> Instruction {
    if COMMANDS.contains(&instruction.keyword.as_str()) {
        return instruction;
    }
    let mut parts = instruction.rest.split("${");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
        let is_literal = text.ends_with('\\') || text.matches('\'').count() % 2 == 1;
        let colon = if part[end..].starts_with(['-', '+', '?']) && !is_literal { ":" } else { "" };
        text.extend(["${", &part[..end], colon, &part[end..]]);
    }
    instruction.rest = text;
    instruction
}

#[cfg(test)]
mod tests;
