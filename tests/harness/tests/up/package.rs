//! What `script/package` makes, with small stand-ins for programs and layers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Programs that only print their help, and a tool that exports five images.
pub(crate) const PROGRAMS: [(&str, &str); 5] = [
    ("flynn", "printf 'Commands:\\n    apps  list all apps\\n\\n'"),
    ("flynn-host", "printf 'Commands:\\n  install  Make this machine a server\\n\\n'"),
    ("flynn-init", "exit 1"),
    ("sdutil", "printf 'Commands:\\n  exec  Run a server\\n\\n'"),
    (
        "flynn-dev",
        r#"[ "$1" = export-images ] || exit 0
        mkdir -p "$4/images" "$4/layers" && cd "$4"
        mkdir -p system/var/lib/dpkg && echo content | tee layers/debian-1 layers/debian-3 layers/bin-1 >layers/bin-2
        printf '%s\n' 'Package: libgo1' 'Status: install ok installed' 'Architecture: all' 'Version: 2-1+b1' \
          'Source: go (2-1)' 'Built-Using: gcc (= 1:14), zlib (= 1.3)' >system/var/lib/dpkg/status
        mksquashfs system layers/debian-2.squashfs -quiet -no-progress -processors 1 -mem 64M && rm -r system
        echo '["../layers/debian-1", "../layers/debian-3", "../layers/bin-1"]' | tee images/mariadb.json >images/mongodb.json
        echo '["../layers/bin-2"]' >images/clients.json
        echo '["../layers/bin-1", "../layers/bin-2"]' >images/dashboard.json
        echo '["../layers/debian-1", "../layers/debian-2.squashfs", "../layers/bin-1"]' >images/stack-build.json"#,
    ),
];

/// Writes shell scripts to the directory `bin`, and returns it.
pub(crate) fn write_programs(bin: PathBuf, programs: &[(&str, &str)]) -> PathBuf {
    fs::create_dir_all(&bin).unwrap();
    for (name, text) in programs {
        // If this process opened the file, another test's child could inherit it, and the script would fail with ETXTBSY.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$2" && chmod 755 "$2""#;
        let status =
            Command::new("sh").args(["-c", write, "sh", text]).arg(bin.join(name)).status();
        assert!(status.unwrap().success(), "cannot write {name}");
    }
    bin
}

/// Prepares a script of the repository to run on the stand-ins, with its cache in `dir`.
fn script(name: &str, dir: &Path) -> Command {
    let bin = write_programs(dir.join("bin"), &PROGRAMS);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut script = Command::new("bash");
    script.arg(root.join(name)).arg("--bin").arg(&bin);
    // Git refuses repositories of other users, as a checkout in a sandbox may be.
    script.env("GIT_CONFIG_COUNT", "1").env("GIT_CONFIG_KEY_0", "safe.directory");
    script.env("GIT_CONFIG_VALUE_0", "*").env("FLYNN_CACHE", dir.join("cache"));
    script
}

fn pack(dir: &Path, out: &str) -> String {
    let done = script("script/package", dir).arg("--out").arg(dir.join(out)).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    fs::read_to_string(dir.join(out).join("SHA256SUMS")).unwrap()
}

#[test]
fn a_program_of_another_architecture_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut package = script("script/package", dir.path());
    let armhf_header = [&b"\x7fELF"[..], &[0; 14], &[0x28, 0]].concat();
    fs::write(dir.path().join("bin/flynn-init"), armhf_header).unwrap();
    let done = package.arg("--out").arg(dir.path().join("out")).output().unwrap();
    let message = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success() && message.contains("flynn-init is not built for"), "{done:?}");
}

#[test]
fn the_package_installs_only_on_a_system_of_its_architecture() {
    let dir = tempfile::tempdir().unwrap();
    let sums = pack(dir.path(), "out");
    let mut words = sums.split_whitespace();
    let package = words.find(|word| word.starts_with("flynn_") && word.ends_with(".deb")).unwrap();
    let mut unpack = Command::new("dpkg-deb");
    unpack.arg("--control").arg(Path::new("out").join(package)).current_dir(&dir);
    assert!(unpack.status().unwrap().success());
    let programs = write_programs(dir.path().join("system"), &[("dpkg", "echo arm64")]);
    let path = format!("{}:/usr/bin:/bin", programs.display());
    let install = |architecture: &str| {
        let mut preinst = Command::new(dir.path().join("DEBIAN/preinst"));
        preinst.arg("install").env("PATH", &path).env("DPKG_MAINTSCRIPT_ARCH", architecture);
        preinst.output().unwrap()
    };
    assert!(install("arm64").status.success());
    let done = install("amd64");
    let message = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success(), "{done:?}");
    assert!(message.contains("is for amd64, but the system is arm64"), "{message}");
}

#[test]
fn packages_are_complete_and_reproducible() {
    let dir = tempfile::tempdir().unwrap();
    let sums = pack(dir.path(), "one");
    // Made at another time, and read from a directory that was made anew.
    fs::remove_dir_all(dir.path().join("bin")).unwrap();
    assert_eq!(pack(dir.path(), "two"), sums);
    assert_eq!(sums.lines().count(), 8, "{sums}");

    let root = dir.path().join("root");
    let extract = |prefix: &str| {
        let mut words = sums.split_whitespace();
        let package = words.find(|word| word.starts_with(prefix) && word.ends_with(".deb"));
        let mut unpack = Command::new("dpkg-deb");
        unpack.arg("--extract").arg(dir.path().join("one").join(package.unwrap())).arg(&root);
        assert!(unpack.status().unwrap().success());
    };
    extract("flynn_");
    for file in [
        "usr/bin/flynn",
        "usr/bin/flynn-host",
        "usr/bin/sdutil",
        "usr/lib/flynn/flynn-init",
        "usr/lib/systemd/system/flynn-backup.timer",
        "usr/lib/systemd/system/flynn-host.service",
        "usr/lib/systemd/system/flynn-update-check.timer",
        "usr/share/bash-completion/completions/flynn",
        "usr/share/bash-completion/completions/flynn-host",
        "usr/share/fish/vendor_completions.d/flynn.fish",
        "usr/share/fish/vendor_completions.d/flynn-host.fish",
        "usr/share/zsh/vendor-completions/_flynn",
        "usr/share/zsh/vendor-completions/_flynn-host",
        "usr/share/man/man1/flynn-host.1.gz",
    ] {
        assert!(root.join(file).exists(), "{file} is missing");
    }
    let images = root.join("usr/share/flynn/images");
    // For each layer of an image, whether it is installed.
    let present = |name: &str| {
        let image = fs::read(images.join(format!("{name}.json"))).unwrap();
        let layers: Vec<String> = serde_json::from_slice(&image).unwrap();
        Vec::from_iter(layers.iter().map(|layer| images.join(layer).exists()))
    };
    assert_eq!(present("stack-build"), [false, false, true]);
    assert_eq!(fs::read_dir(root.join("usr/share/flynn/layers")).unwrap().count(), 1);
    extract("flynn-build_");
    assert_eq!(present("stack-build"), [true; 3]);
    assert_eq!(present("mariadb"), [true, false, true]);
    extract("flynn-mongodb_");
    assert_eq!([present("mariadb"), present("mongodb")], [[true, false, true], [true; 3]]);
    assert_eq!(present("dashboard"), [true, false]);
    extract("flynn-clients_");
    assert_eq!(present("dashboard"), [true; 2]);

    let mut list = Command::new("sh");
    list.args(["-c", "dpkg-deb --info one/flynn_*.deb layers"]).current_dir(&dir);
    let list = String::from_utf8(list.output().unwrap().stdout).unwrap();
    let expected = [
        "flynn-build/debian-1",
        "flynn-build/debian-2.squashfs",
        "flynn-clients/bin-2",
        "flynn-mariadb/debian-3",
        "flynn-mongodb/debian-3",
    ];
    assert_eq!(list, expected.map(|layer| format!("/usr/share/flynn/layers/{layer}\n")).concat());

    let document = |name| fs::read_to_string(root.join("usr/share/doc/flynn-build").join(name));
    let sources = document("debian-sources").unwrap();
    let (libc, others): (Vec<_>, Vec<_>) = sources.lines().partition(|it| it.starts_with("glibc="));
    assert_eq!((libc.len(), others), (1, vec!["gcc=1:14", "go=2-1", "zlib=1.3"]));
    let copyright = document("copyright").unwrap();
    assert!(copyright.contains("debian-sources") && copyright.contains("Redistribution"));
}
