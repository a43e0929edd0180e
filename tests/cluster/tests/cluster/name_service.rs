//! The programs are static, so they must load nothing from the machine or the image in which they run.

use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::binaries;

/// Ends the process that loads it.
const TRAP: &str =
    "#include <unistd.h>\n__attribute__((constructor)) static void trap(void) { _exit(99); }\n";
/// A static program without our precaution, which shows that the modules are a hazard.
const CONTROL: &str = "#include <netdb.h>\nint main(void) { struct addrinfo *found; \
    return getaddrinfo(\"listed.test\", 0, 0, &found) != 0; }\n";
const WITH_OWN_ETC: &str = r#"mount --bind "$1" /etc && exec "${@:2}""#;

/// Functions of the C library that load name service modules, unless `kit_nss` is used.
const LOOKUPS: [&str; 5] = ["getaddrinfo", "getpwuid_r", "getpwnam_r", "getgrgid_r", "getgrnam_r"];
/// Functions that load character set converters or locales, which nothing prevents.
const LOADERS: [&str; 2] = ["iconv_open", "newlocale"];

/// A command for each program that links a lookup. It resolves `DOMAIN` or `controller.discoverd`, and fails to connect.
const COMMANDS: [(&str, &str); 5] = [
    ("flynn", "apps"),
    ("flynn-host", "ps --host-url http://DOMAIN:1113"),
    ("sdutil", "--discoverd DOMAIN:1111 services web"),
    ("flynn-core", "postgres-load"),
    ("flynn-component", "backup"),
];

/// A directory that is both `/etc` and the first place for libraries.
struct System {
    etc: tempfile::TempDir,
    /// The libraries of the system images, whose C library is newer than the one that is linked.
    libraries: PathBuf,
}

impl System {
    fn new() -> Self {
        let root = std::env::var_os("FLYNN_TEST_POSTGRES_ROOT").expect("run this with script/test");
        let libraries = format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let system =
            Self { etc: tempfile::tempdir().unwrap(), libraries: Path::new(&root).join(libraries) };
        system.compile(TRAP, &["-shared", "-fPIC", "-o", "libnss_trap.so.2"]);
        system.compile(CONTROL, &["-static", "-o", "control"]);
        system
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.etc.path().join(name), text).unwrap();
    }

    fn compile(&self, source: &str, arguments: &[&str]) {
        self.write("source.c", source);
        let mut compiler = Command::new("gcc");
        let done =
            compiler.args(arguments).arg("source.c").current_dir(&self.etc).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    }

    /// Returns the exit code and output. The network namespace is empty, so nothing is sent anywhere.
    fn run(&self, program: &Path, line: &str, domain: &str) -> (Option<i32>, String) {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "bash", "-c", WITH_OWN_ETC, "-"]).arg(self.etc.path());
        command.args(["env", "-i", "FLYNNRC=/etc/flynnrc", "PGPASSWORD=unused", "LANG=C.UTF-8"]);
        command.arg(format!("LD_LIBRARY_PATH=/etc:{}", self.libraries.display()));
        command.arg(format!("PGHOST={domain}"));
        command.args(["AUTH_KEY=unused", r#"BACKUP_SETTINGS={"location": "/etc/backups"}"#]);
        command.arg(program).args(line.replace("DOMAIN", domain).split(' '));
        let done = command.output().unwrap();
        let output = [done.stdout, done.stderr].concat();
        (done.status.code(), String::from_utf8_lossy(&output).into_owned())
    }
}

/// Which of `functions` the program contains.
fn linked<'a>(program: &Path, functions: &[&'a str]) -> Vec<&'a str> {
    let symbols = Command::new("nm").arg("--no-sort").arg(program).output().unwrap().stdout;
    let symbols = String::from_utf8_lossy(&symbols);
    assert!(symbols.contains(" main\n"), "{} has no symbols", program.display());
    functions.iter().copied().filter(|name| symbols.contains(&format!(" {name}\n"))).collect()
}

/// Runs every program on a system whose name service begins with `module`.
fn run_programs(bin: &Path, module: &str, domain: &str, hosts: &str) {
    let system = System::new();
    system.write("hosts", hosts);
    system.write("nsswitch.conf", &format!("hosts: {module} files dns\npasswd: {module} files\n"));
    let control = system.run(Path::new("/etc/control"), "", "").0;
    assert!(matches!(control, None | Some(99)), "{module}: {control:?}");

    let add = format!("cluster add --no-git -f -d -p {}= test DOMAIN key", "A".repeat(43));
    assert_eq!(system.run(&bin.join("flynn"), &add, domain).0, Some(0));
    for (program, line) in COMMANDS {
        let (status, errors) = system.run(&bin.join(program), line, domain);
        assert_eq!(status, Some(1), "{program} {line}: {errors}");
        let has_tried = errors.contains(domain) || errors.contains("cannot connect");
        assert!(has_tried, "{program} {line}: {errors}");
    }
    assert_eq!(system.run(&bin.join("flynn-init"), "", "").0, Some(64));
    assert_eq!(system.run(&bin.join("flynn-runner"), "", "").0, Some(1));
}

#[test]
fn programs_load_no_name_service_module() {
    let bin = &binaries().unwrap();
    let listed = "127.0.0.1 listed.test controller.listed.test controller.discoverd\n";
    let domains = [("listed.test", listed), ("unlisted.test", "127.0.0.1 other.test\n")];
    // In parallel, because the backup job retries its connection for half a minute.
    std::thread::scope(|scope| {
        // `hesiod` is a real module, which loads the other C library.
        for module in ["trap", "hesiod"] {
            for (domain, hosts) in domains {
                scope.spawn(move || run_programs(bin, module, domain, hosts));
            }
        }
    });

    let crates = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../bin")).unwrap();
    let names = crates.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    for name in names.chain(["sdutil".to_owned()]) {
        let is_tested = COMMANDS.iter().any(|(program, _)| *program == name);
        let forbidden = [&LOADERS[..], if is_tested { &[] } else { &LOOKUPS }].concat();
        assert_eq!(linked(&bin.join(&name), &forbidden), [""; 0], "{name}");
    }
}
