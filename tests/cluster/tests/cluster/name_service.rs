//! The programs are static, so they must not load the name service modules of the machine.

use std::process::Command;

use cluster_tests::binaries;

/// Ends the process that loads it, as a module that is linked to another C library does.
const MODULE: &str =
    "#include <unistd.h>\n__attribute__((constructor)) static void trap(void) { _exit(99); }\n";
const WITH_OWN_ETC: &str = r#"mount --bind "$1" /etc && exec "${@:2}""#;

#[test]
fn programs_load_no_name_service_module() {
    let etc = tempfile::tempdir().unwrap();
    let write = |name, text| std::fs::write(etc.path().join(name), text).unwrap();
    write("trap.c", MODULE);
    write("nsswitch.conf", "hosts: trap files dns\npasswd: trap files\n");
    write("hosts", "127.0.0.1 listed.test controller.listed.test\n");
    let mut compiler = Command::new("gcc");
    compiler.args(["-shared", "-fPIC", "-o", "libnss_trap.so.2", "trap.c"]).current_dir(&etc);
    assert!(compiler.status().unwrap().success());

    // The network namespace is empty, so nothing is sent anywhere.
    let run = |program: &std::path::Path, line: &str| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "bash", "-c", WITH_OWN_ETC, "-"]).arg(etc.path());
        command.args(["env", "-i", "FLYNNRC=/etc/flynnrc", "LD_LIBRARY_PATH=/etc"]);
        let done = command.arg(program).args(line.split(' ')).output().unwrap();
        (done.status.code(), String::from_utf8_lossy(&done.stderr).into_owned())
    };
    assert_eq!(run("/usr/bin/getent".as_ref(), "hosts listed.test").0, Some(99));

    let bin = binaries().unwrap();
    for domain in ["listed.test", "unlisted.test"] {
        let pin = format!("{}=", "A".repeat(43));
        let add = format!("cluster add --no-git -f -d -p {pin} test {domain} key");
        assert_eq!(run(&bin.join("flynn"), &add).0, Some(0));
        for (program, line) in [
            ("flynn", "apps".to_owned()),
            ("flynn-host", format!("ps --host-url http://{domain}:1113")),
            ("sdutil", format!("--discoverd {domain}:1111 services web")),
        ] {
            let (status, errors) = run(&bin.join(program), &line);
            assert_eq!(status, Some(1), "{program} {line}: {errors}");
            assert!(errors.contains(domain), "{program} {line}: {errors}");
        }
    }
}
