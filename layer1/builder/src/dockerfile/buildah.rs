//! Runs buildah to build and push an image.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::{Resource, getrlimit};

use super::Dockerfile;
use super::arguments::BuildArguments;
use super::operator;
use super::redaction::Redaction;
use crate::buildpack::check_status;
use crate::context::Build;
use crate::environment::{self, Variables};
use crate::error::BuildError;
use crate::memory;
use crate::output::Output;
use crate::process::Program;

/// Signatures are not verified; digests always are.
const POLICY: &str = r#"{"default":[{"type":"insecureAcceptAnything"}]}"#;
/// An unqualified image name refers to Docker Hub, as in Docker.
const REGISTRIES: &str =
    "unqualified-search-registries = [\"docker.io\"]\nshort-name-mode = \"disabled\"\n";
/// The image's name in the job's local storage.
const IMAGE: &str = "localhost/app";
/// The registry ignores the user name when the password is a token.
const USER: &str = "build";

/// Cached layers are reused, and a newer base image is pulled. An OCI runtime would need more privileges than the job
/// has, hence the chroot. The OCI format has no `HEALTHCHECK`.
const OPTIONS: [&str; 6] = [
    "build",
    "--layers",
    "--pull=newer",
    "--isolation=chroot",
    "--network=host",
    "--format=docker",
];

#[derive(Debug)]
pub(super) struct Buildah<'a> {
    build: &'a Build<'a>,
    dockerfile: &'a Dockerfile,
    env: Variables,
}

impl<'a> Buildah<'a> {
    /// Writes buildah's configuration files.
    pub(super) fn new(
        build: &'a Build<'a>,
        dockerfile: &'a Dockerfile,
    ) -> Result<Self, BuildError> {
        let env = environment::for_buildpacks(build.config, build.layout);
        let env = env.map_err(BuildError::io("cannot write the CA bundle"))?;
        let buildah = Self { build, dockerfile, env };
        let mirror = build.config.build_env.get(operator::HUB_MIRROR);
        let registries = registries(mirror.map(String::as_str));
        for (name, text) in [("policy.json", POLICY), ("registries.conf", &registries)] {
            let written = fs::write(buildah.file(name), text);
            written.map_err(BuildError::io("cannot write buildah's configuration"))?;
        }
        Ok(buildah)
    }

    /// Builds the Dockerfile `text` into the job's local storage.
    pub(super) async fn build(
        &self,
        text: &str,
        arguments: &BuildArguments,
    ) -> Result<(), BuildError> {
        let layout = self.build.layout;
        let context =
            layout.app.canonicalize().map_err(BuildError::io("cannot find the source"))?;
        let mut words: Vec<OsString> = OPTIONS.map(OsString::from).into();
        for (name, resource) in [("nofile", Resource::Nofile), ("nproc", Resource::Nproc)] {
            words.push(format!("--ulimit={}", own_limit(name, resource)).into());
        }
        let named = arguments.0.keys().map(|name| format!("--build-arg={name}"));
        words.extend(named.map(OsString::from));
        let policy = self.file("policy.json");
        for (option, value) in
            [("--signature-policy", policy.as_path()), ("--tag", Path::new(IMAGE))]
        {
            words.extend([OsString::from(option), value.into()]);
        }
        words.extend(self.dockerfile_options(
            text,
            arguments,
            &context.join(&self.dockerfile.path),
        )?);
        words.push(context.into());
        let step = "building the image";
        self.build.stage.set(step);
        let values = arguments.0.iter().map(|(name, value)| (name.clone(), OsString::from(value)));
        let env = self.env.clone().into_iter().chain(values).collect();
        let kills = memory::kills();
        let status = {
            let output = redacted(&self.build.output, &Redaction::new(arguments));
            self.program(&words, env).run(&output).await.map_err(BuildError::io(step))?
        };
        check_status(format!("the build of {}", self.dockerfile.path), status, kills)
    }

    /// Returns the options for the Dockerfile, or a copy that declares the operator's variables, and for the CA bundle.
    fn dockerfile_options(
        &self,
        text: &str,
        arguments: &BuildArguments,
        file: &Path,
    ) -> Result<Vec<OsString>, BuildError> {
        let config = self.build.config;
        let certificates: Vec<&str> = operator::ca_variables(config).collect();
        let registries = operator::registries(config).map(|(name, _)| name.as_str());
        let names: Vec<&str> = certificates.iter().copied().chain(registries).collect();
        let with_declarations = operator::with_declarations(text, &names, arguments);
        if with_declarations == text {
            return Ok(vec!["--file".into(), file.into()]);
        }
        let copy = self.file("Dockerfile");
        let written = fs::write(&copy, with_declarations);
        written.map_err(BuildError::io("cannot copy the Dockerfile"))?;
        let mut words: Vec<OsString> = vec!["--file".into(), copy.into()];
        // buildah would look for this file next to the copy.
        let mut ignore_file = file.as_os_str().to_owned();
        ignore_file.push(".dockerignore");
        if Path::new(&ignore_file).is_file() {
            words.extend(["--ignorefile".into(), ignore_file]);
        }
        let certificate_options =
            certificates.iter().map(|name| format!("--build-arg={name}={}", operator::CA_BUNDLE));
        words.extend(certificate_options.map(OsString::from));
        let bundle = environment::ca_bundle(config);
        let bundle = bundle.map_err(BuildError::io("cannot write the CA bundle"))?;
        if let Some(bundle) = bundle.filter(|_| !certificates.is_empty()) {
            let mount = format!("--volume={}:{}:ro", bundle.display(), operator::CA_BUNDLE);
            words.push(mount.into());
        }
        Ok(words)
    }

    /// Pushes the image with the build's token, which is on disk only while no command of the Dockerfile
    /// runs.
    pub(super) async fn push(&self) -> Result<(), BuildError> {
        let step = "storing the image";
        self.build.stage.set(step);
        let login = self.file("login.json");
        self.write_login(&login)
            .map_err(BuildError::io("cannot write the registry credentials"))?;
        let destination = format!("docker://{}", self.dockerfile.destination);
        let words: [OsString; 9] = [
            "push".into(),
            "--quiet".into(),
            "--tls-verify=false".into(),
            "--signature-policy".into(),
            self.file("policy.json").into(),
            "--authfile".into(),
            login.clone().into(),
            IMAGE.into(),
            destination.into(),
        ];
        let pushed = self.program(&words, self.env.clone()).output().await;
        drop(fs::remove_file(login));
        let (status, stderr) = pushed.map_err(BuildError::io(step))?;
        if !status.success() {
            self.build.output.warning(String::from_utf8_lossy(&stderr).trim());
        }
        check_status(step.to_owned(), status, memory::kills())
    }

    fn write_login(&self, file: &Path) -> io::Result<()> {
        let host = self.dockerfile.destination.split('/').next().unwrap_or_default();
        let credentials = STANDARD.encode(format!("{USER}:{}", self.build.config.key));
        let login = serde_json::json!({"auths": {host: {"auth": credentials}}});
        fs::write(file, "")?;
        fs::set_permissions(file, Permissions::from_mode(0o600))?;
        fs::write(file, login.to_string())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.build.layout.work.join(name)
    }

    fn program(&self, words: &[OsString], env: Variables) -> Program {
        let storage = &self.dockerfile.storage;
        let options: [(&str, OsString); 4] = [
            ("--root", storage.join("storage").into()),
            ("--runroot", storage.join("run").into()),
            ("--storage-driver", "overlay".into()),
            ("--registries-conf", self.file("registries.conf").into()),
        ];
        let mut argv = vec![OsString::from(&self.dockerfile.program)];
        argv.extend(options.into_iter().flat_map(|(name, value)| [name.into(), value]));
        argv.extend(words.iter().cloned());
        Program::new(argv, &self.build.layout.work, env)
    }
}

fn registries(mirror: Option<&str>) -> String {
    let Some(mirror) = mirror else { return REGISTRIES.to_owned() };
    let (place, insecure) = match mirror.split_once("://") {
        Some((scheme, place)) => (place, scheme == "http"),
        None => (mirror, false),
    };
    let place = place.trim_end_matches('/').replace(['"', '\\', '\n'], "");
    format!(
        "{REGISTRIES}[[registry]]\nprefix = \"docker.io\"\nlocation = \"docker.io\"\n\
         [[registry.mirror]]\nlocation = \"{place}\"\ninsecure = {insecure}\n"
    )
}

fn redacted(output: &Output, redaction: &Redaction) -> Output {
    let (out, err) = output.writers();
    Output::new(redaction.writer(out), redaction.writer(err))
}

/// By default buildah raises resource limits above the job's own, which the job is not permitted to do.
fn own_limit(name: &str, resource: Resource) -> String {
    let limit = getrlimit(resource);
    let text = |limit: Option<u64>| limit.map_or("-1".to_owned(), |limit| limit.to_string());
    format!("{name}={}:{}", text(limit.current), text(limit.maximum))
}
