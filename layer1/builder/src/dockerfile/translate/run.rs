//! `RUN`: its mounts, and the app's variables as secrets.

use std::collections::BTreeMap;

use super::{Translated, Translator};
use crate::dockerfile::syntax::{Instruction, words};
use crate::layout::is_variable;

const SECRETS: &str = "/run/secrets";

/// The options of a `--mount`. One without a value is `true`.
struct Mount(BTreeMap<String, String>);

impl Mount {
    fn parse(text: &str) -> Self {
        let options = text.split(',').filter(|option| !option.is_empty()).map(|option| {
            let (name, value) = option.split_once('=').unwrap_or((option, "true"));
            let name = match name.to_ascii_lowercase().as_str() {
                "dst" | "destination" => "target".to_owned(),
                "src" => "source".to_owned(),
                "readonly" => "ro".to_owned(),
                "readwrite" => "rw".to_owned(),
                other => other.to_owned(),
            };
            (name, value.to_owned())
        });
        Self(options.collect())
    }

    fn is_set(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| matches!(value.as_str(), "true" | "True" | "1"))
    }

    /// In buildah's form, where switches have no value.
    fn text(&self, kind: &str) -> String {
        let options = self.0.iter().map(|(name, value)| match (name.as_str(), value.as_str()) {
            ("ro" | "rw", _) if self.is_set(name) => name.clone(),
            ("ro", _) => "rw".to_owned(),
            ("rw", _) => "ro".to_owned(),
            // A build job has its cache mounts to itself.
            ("sharing", "private") => "sharing=locked".to_owned(),
            ("size", _) => format!("tmpfs-size={value}"),
            (_, "true") => name.clone(),
            _ => format!("{name}={value}"),
        });
        options.fold(format!("type={kind}"), |text, option| format!("{text},{option}"))
    }
}

impl Translator<'_> {
    pub(super) fn run(&mut self, mut run: Instruction) -> Translated {
        if run.take_flag("security").is_some_and(|mode| mode != "sandbox")
            || run.flag("device").is_some()
        {
            return Err("RUN --security=insecure and --device need a privileged builder: \
                build the image elsewhere, then use `flynn deploy --image`"
                .to_owned());
        }
        if run.flag("network") == Some("none") {
            run.take_flag("network");
            self.warn(&run, "ignoring --network=none: the command has the build's network");
        }
        let (mut mounts, mut exports) = (Vec::new(), String::new());
        while let Some(text) = run.take_flag("mount") {
            let mut mount = Mount::parse(&text);
            match mount.0.remove("type").unwrap_or_else(|| "bind".to_owned()).as_str() {
                "secret" => self.secret(&run, mount, &mut mounts, &mut exports)?,
                "ssh" => {
                    let text = "--mount=type=ssh is not supported: set a variable to the key and use --mount=type=secret,id=VARIABLE";
                    if mount.is_set("required") {
                        return Err(text.to_owned());
                    }
                    self.warn(&run, text);
                }
                kind => mounts.push(mount.text(kind)),
            }
        }
        mounts.into_iter().for_each(|mount| run.add_flag("mount", mount));
        call_interpreter(&mut run);
        if !exports.is_empty() {
            prepend(&mut run, &exports);
        }
        Ok(vec![run])
    }

    /// Mounts the app's variable as a file. buildah has no `env=`, so that becomes a script, which the command sources.
    fn secret(
        &mut self,
        run: &Instruction,
        mut mount: Mount,
        mounts: &mut Vec<String>,
        exports: &mut String,
    ) -> Result<(), String> {
        let env = mount.0.remove("env");
        let file_name =
            mount.0.get("target").and_then(|path| path.rsplit('/').next()).map(str::to_owned);
        let id = mount.0.remove("source").or(mount.0.remove("id")).or(file_name).or(env.clone());
        let id = id.ok_or("a secret mount needs an id")?;
        if let Some(env) = env.as_ref().filter(|env| !is_variable(env)) {
            return Err(format!("invalid env={env}: expected the name of a variable"));
        }
        let upper = id
            .trim_start_matches('.')
            .to_ascii_uppercase()
            .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let names = [&id, &upper].into_iter().filter(|name| is_variable(name));
        let found =
            names.filter_map(|name| Some((name.clone(), (self.inputs.variable)(name)?))).next();
        let Some((name, value)) = found else {
            let text = format!(
                "the secret {id} is not set: run `flynn env set {upper}=VALUE` and push again"
            );
            if mount.is_set("required") {
                return Err(text);
            }
            self.warn(run, &text);
            return Ok(());
        };
        if let Some(env) = &env {
            let script = format!("{name}.{env}.sh");
            mounts.push(format!("type=secret,id={script},mode=0444"));
            exports.push_str(&format!(". {SECRETS}/{script}; "));
            let value = shlex::try_quote(&value)
                .map_err(|_| format!("the secret {id} contains a NUL character"))?;
            self.out.secret_files.insert(script, format!("export {env}={value}\n"));
        }
        if env.is_none() || mount.0.contains_key("target") {
            mount.0.entry("target".to_owned()).or_insert_with(|| format!("{SECRETS}/{id}"));
            mount.0.insert("id".to_owned(), name.clone());
            mounts.push(mount.text("secret"));
            self.out.secret_files.insert(name.clone(), value.clone());
        }
        self.out.secrets.insert(name, value);
        Ok(())
    }
}

/// Passes a heredoc that begins with `#!` to its interpreter. buildah would mount it below `/dev`, where a chroot does
/// not find it.
fn call_interpreter(run: &mut Instruction) {
    let first =
        run.heredocs.first().and_then(|line| line.trim_start_matches('\t').strip_prefix("#!"));
    let (Some(interpreter), Some(end)) = (first, run.heredocs.last()) else { return };
    if words(&run.rest).len() == 1 {
        let operator = if run.rest.starts_with("<<-") { "<<-" } else { "<<" };
        run.rest = format!(
            "{} /dev/fd/3 3{operator}'{}'",
            interpreter.trim(),
            end.trim_start_matches('\t')
        );
    }
}

/// Makes a command begin with shell commands.
fn prepend(run: &mut Instruction, commands: &str) {
    if let Some(command) = run.json() {
        let shell = ["/bin/sh", "-c", &format!("{commands}exec \"$@\""), "sh"].map(str::to_owned);
        run.set_list(&[&shell[..], &command[..]].concat());
    } else if !run.heredocs.is_empty() && words(&run.rest).len() == 1 {
        // The heredoc is the script.
        run.heredocs.insert(0, commands.trim_end().to_owned());
    } else {
        run.rest.insert_str(0, commands);
    }
}
