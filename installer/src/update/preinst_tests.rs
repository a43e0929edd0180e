//! The package's `preinst` refuses to update a running cluster that has programs from before 0.6.0.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use host_api::Architecture;

/// Prints the file that is named after its command.
const FLYNN_HOST: &str = "#!/bin/sh\nexec cat \"${0%/*}/$1.out\"\n";

/// A shell with this command line, which runs until its standard input is closed.
fn spawn(dir: &Path, program: &str, argument: &str) -> Child {
    fs::write(dir.join(argument), "echo; read -r _").unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.arg0(program).arg(argument).current_dir(dir);
    let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    child
}

/// The first line of the refusal with what it lists, or nothing.
fn refusal(dir: &Path, installed: &str) -> String {
    let mut preinst = Command::new("sh");
    preinst.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/preinst"));
    preinst.args(["upgrade", installed]).env("PATH", format!("{}:/usr/bin:/bin", dir.display()));
    preinst.env("DPKG_MAINTSCRIPT_ARCH", Architecture::NATIVE.as_str());
    let done = preinst.env("FLYNN_HOST_CONFIG", dir.join("host.json")).output().unwrap();
    let text = String::from_utf8(done.stderr).unwrap();
    assert_eq!(done.status.success(), text.is_empty(), "{text}");
    text.split("\nhint: ").next().unwrap().to_owned()
}

#[test]
fn only_a_stopped_host_or_a_cluster_of_0_6_0_is_updated() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    fs::write(dir.join("flynn-host"), FLYNN_HOST).unwrap();
    fs::set_permissions(dir.join("flynn-host"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(dir.join("host.data-dir"), dir.to_str().unwrap()).unwrap();
    fs::write(dir.join("flynn-init"), "another program").unwrap();
    let print =
        |command: &str, text: &str| fs::write(dir.join(format!("{command}.out")), text).unwrap();
    assert_eq!(refusal(dir, "0.5.0"), "");

    let mut daemon = spawn(dir, "/usr/bin/flynn-host", "daemon");
    let too_old = "error: this cluster runs Flynn 0.5.0, and a running cluster can only be updated from 0.6.0 or later";
    assert_eq!(refusal(dir, "0.5.0"), too_old);
    print("status", "  \"version\": \"0.6.0\",\n  \"version\": \"0.5.0\",\n");
    assert_eq!(refusal(dir, "0.6.0"), too_old);

    print("status", "  \"version\": \"0.6.0\",\n");
    let kept = "warning: postgres keeps its release: it has one server";
    print("update", kept);
    let expected =
        format!("error: components or database servers are older than version 0.6.0:\n{kept}");
    assert_eq!(refusal(dir, "0.6.0"), expected);
    print("update", "components to update: gitreceive, discoverd");
    assert!(refusal(dir, "0.6.0").ends_with("\ncomponents to update: gitreceive, discoverd"));
    print("update", "components to update: gitreceive");
    assert_eq!(refusal(dir, "0.6.0"), "");
    print("update", "all components are up to date");
    assert_eq!(refusal(dir, "0.6.0"), "");

    let mut supervisor = spawn(dir, "flynn-init", "supervise");
    let job = format!("the job of process {}", supervisor.id());
    let expected = format!("error: a version before 0.6.0 started these jobs of this host:\n{job}");
    assert_eq!(refusal(dir, "0.6.0"), expected);

    // After a rollback, the jobs that the new daemon started do not stop the next attempt.
    fs::write(dir.join("retired-images.json"), "").unwrap();
    assert_eq!(refusal(dir, "0.6.0"), "");
    fs::remove_file(dir.join("retired-images.json")).unwrap();

    fs::copy("/bin/sh", dir.join("flynn-init")).unwrap();
    assert_eq!(refusal(dir, "0.6.0"), "");

    daemon.wait().unwrap();
    assert_eq!(refusal(dir, "0.5.0"), too_old);
    supervisor.wait().unwrap();
}
