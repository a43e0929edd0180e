//! The context of a command: environment, streams and, on demand, the controller client.

use std::fmt::Display;
use std::io::{BufRead, Write};

use kit_terminal::{printable, without_colors};
use serde::Serialize;

use crate::connection::{self, Controller};
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::rc::{Cluster, Rc};
use crate::target::{Target, TargetArgs};

/// Where a command reads and writes.
pub struct Streams<'a> {
    /// Values, tables and prompts.
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    pub input: &'a mut dyn BufRead,
}

impl std::fmt::Debug for Streams<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Streams").finish_non_exhaustive()
    }
}

pub(crate) struct Context<'a> {
    pub(crate) environment: &'a Environment,
    /// `-a` and `-c`, or their variables.
    pub(crate) args: TargetArgs,
    /// Whether the command line itself names the app.
    pub(crate) names_app: bool,
    pub(crate) streams: Streams<'a>,
}

impl Context<'_> {
    /// A line on stdout, without control characters.
    pub(crate) fn stdout(&mut self, line: impl Display) -> Result<()> {
        self.print(&format!("{line}\n"))
    }

    /// Writes to stdout without appending a newline.
    pub(crate) fn print(&mut self, text: &str) -> Result<()> {
        write_all(self.streams.out, printable(text))
    }

    /// Writes values that scripts read back: exactly, unless stdout is a terminal.
    pub(crate) fn print_values(&mut self, text: &str) -> Result<()> {
        if self.is_terminal() { self.print(text) } else { self.print_raw(text) }
    }

    /// Writes a job's output, or the client's own control sequences, unfiltered.
    pub(crate) fn print_raw(&mut self, text: &str) -> Result<()> {
        write_all(self.streams.out, text)
    }

    /// Prints the output of `--json`.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> Result<()> {
        let text = serde_json::to_string_pretty(value)
            .map_err(|error| Error::msg(format!("could not encode the output as JSON: {error}")))?;
        self.stdout(text)
    }

    /// Prints the result of a change as JSON, or else its confirmation.
    pub(crate) fn report(&mut self, json: bool, result: &impl Serialize, text: &str) -> Result<()> {
        if json { self.json(result) } else { self.stderr(text) }
    }

    /// A line on stderr, where confirmations go.
    pub(crate) fn stderr(&mut self, line: impl Display) -> Result<()> {
        write_all(self.streams.err, printable(&without_colors(&format!("{line}\n"))))
    }

    /// A line on stderr for each warning.
    pub(crate) fn warn(&mut self, warnings: impl IntoIterator<Item: Display>) -> Result<()> {
        warnings.into_iter().try_for_each(|text| self.stderr(format!("warning: {text}")))
    }

    /// Reads a UTF-8 or UTF-16 file, or stdin for `-`.
    pub(crate) fn read_text(&mut self, file: &str) -> Result<String> {
        decode_file(file, &self.read_bytes(file)?)
    }

    /// Reads a file, or stdin for `-`.
    pub(crate) fn read_bytes(&mut self, file: &str) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let read = if file == "-" {
            self.streams.input.read_to_end(&mut bytes).map(|_| bytes)
        } else {
            std::fs::read(self.environment.directory.join(file))
        };
        read.map_err(Error::io(format!("could not read {file}")))
    }

    /// The config file's content.
    pub(crate) fn rc(&self) -> Result<Rc> {
        Ok(Rc::load(&self.environment.rc_path()?)?)
    }

    /// Replaces the config file.
    pub(crate) fn save(&self, rc: &Rc) -> Result<()> {
        let path = self.environment.rc_path()?;
        if let Some(directory) =
            self.environment.app_data.as_ref().filter(|it| path.starts_with(it))
        {
            let created = std::fs::create_dir_all(directory);
            created.map_err(Error::io(format!("could not create {}", directory.display())))?;
        }
        Ok(rc.save(&path)?)
    }

    /// The clusters to connect to: those of the config file, as FLYNN_TOKEN and FLYNN_DOMAIN override them. Never saved.
    pub(crate) fn clusters(&self) -> Result<Rc> {
        let Environment { token: Some(token), domain, tls_pin, .. } = self.environment else {
            return self.rc();
        };
        // A CI secret that is missing must not fall back to a stored key, which may have more rights.
        if token.is_empty() {
            return Err(Error::msg("FLYNN_TOKEN is set, but empty")
                .hint("set it to a token, or unset it to use the login in ~/.flynnrc"));
        }
        let mut rc = match domain {
            Some(domain) => {
                let name = self.args.cluster.clone().unwrap_or_else(|| domain.clone());
                let tls_pin = tls_pin.clone().unwrap_or_default();
                let cluster = Cluster { name, tls_pin, ..Cluster::at(domain) };
                if cluster.controller_url.matches('/').count() > 2 {
                    return Err(Error::msg(
                        "invalid FLYNN_DOMAIN: expected a domain, without a path",
                    )
                    .hint("set it to the cluster's domain, such as example.com"));
                }
                Rc { clusters: vec![cluster], ..Rc::default() }
            }
            None => self.rc()?,
        };
        if rc.clusters.is_empty() {
            return Err(Error::msg("FLYNN_TOKEN is set, but no cluster is configured")
                .hint("set FLYNN_DOMAIN to the cluster's domain"));
        }
        rc.clusters.iter_mut().for_each(|cluster| cluster.key.clone_from(token));
        Ok(rc)
    }

    /// The selected cluster with the key that the config file has for it.
    pub(crate) fn stored_cluster(&self) -> Result<Cluster> {
        Ok(Target::find(&self.args, &self.rc()?, self.environment)?.cluster)
    }

    /// The cluster, and the app if it can be determined.
    pub(crate) fn target(&self) -> Result<Target> {
        Ok(Target::find(&self.args, &self.clusters()?, self.environment)?)
    }

    pub(crate) fn controller(&self) -> Result<Controller> {
        self.connect(&self.target()?.cluster)
    }

    /// A client of the cluster's controller that names the user as the author of changes.
    pub(crate) fn connect(&self, cluster: &Cluster) -> Result<Controller> {
        connection::connect_as(cluster, self.environment.author.as_deref())
    }

    /// The controller, and the app's name or id.
    pub(crate) fn controller_and_app(&self) -> Result<(Controller, String)> {
        let Target { cluster, app } = self.target()?;
        Ok((self.connect(&cluster)?, app?))
    }

    /// The controller, and the app unless `--all-apps` is given.
    pub(crate) fn controller_and_scope(
        &self,
        all_apps: bool,
    ) -> Result<(Controller, Option<String>)> {
        match (all_apps, self.names_app) {
            (true, true) => Err(Error::msg("--all-apps cannot be used with -a")),
            (true, false) => Ok((self.controller()?, None)),
            (false, _) => {
                self.controller_and_app().map(|(controller, app)| (controller, Some(app)))
            }
        }
    }

    /// The value of `--team`, or else the app's team.
    pub(crate) async fn team(&self, option: Option<String>) -> Result<String> {
        if let Some(team) = option {
            return Ok(team);
        }
        let no_app =
            |_| Error::msg("no team was given").hint("use --team, or -a with one of its apps");
        let (controller, app) = self.controller_and_app().map_err(no_app)?;
        Ok(controller.app(&app).await?.team_name().to_owned())
    }
}

/// Writes and flushes. A closed pipe exits silently, as in `flynn ps | head -1`.
pub(crate) fn write_all(stream: &mut dyn Write, bytes: impl AsRef<[u8]>) -> Result<()> {
    let written = stream.write_all(bytes.as_ref()).and_then(|()| stream.flush());
    written.map_err(|source| {
        if source.kind() == std::io::ErrorKind::BrokenPipe {
            return Error::Status(1);
        }
        Error::Io { what: "could not write the output".to_owned(), source }
    })
}

/// The text of a file with this content.
pub(crate) fn decode_file(file: &str, bytes: &[u8]) -> Result<String> {
    kit_text::decode(bytes).map_err(|error| Error::msg(format!("could not read {file}: {error}")))
}
