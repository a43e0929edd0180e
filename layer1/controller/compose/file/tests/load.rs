//! What the comparison with Docker (`tests/projects`) cannot show: errors, limits, locations and replay.

use compose_file::{
    Content, File, MAX_FILE_SIZE, MAX_MOUNT_ENTRIES, Options, Project, ProjectPath, Snapshot,
    collect, load, read_content, without_variable,
};

const WEB: &str = "services:\n  web:\n    image: nginx\n";

fn snapshot(files: &[(&str, &str)]) -> Snapshot {
    let files = files.iter().map(|(path, text)| ((*path).into(), File::from(*text))).collect();
    Snapshot { files, ..Snapshot::default() }
}

fn try_load(source: &Snapshot) -> Result<Project, String> {
    load(source, &Options::default()).map_err(|errors| errors.to_string())
}

fn errors(text: &str) -> String {
    try_load(&snapshot(&[("compose.yaml", text)])).err().unwrap_or_default()
}

#[test]
fn all_errors_are_reported_with_line_and_service() {
    let text = "\
services:
  web:
    image: nginx:${TAG:?choose a version}
    enviroment: {}
    ports: [http]
    volumes: ['data:/data']
    depends_on: [db]
  db:
    healthcheck: {interval: 30}
    depends_on: [web]
    user: a
    user: b
";
    let expected = r#"compose.yaml:3: service web: required variable TAG has no value: choose a version
compose.yaml:4: service web: unknown key "enviroment": did you mean "environment"?
compose.yaml:5: service web: invalid entry of ports: expected [[IP:]HOST:]CONTAINER[/PROTOCOL], with ports or ranges of equal length, got "http"
compose.yaml:6: service web: undefined volume "data": define it below the top-level key "volumes", or start a path with ./
compose.yaml:7: service web: dependency cycle: db -> web -> db
compose.yaml:8: service db: neither image nor build is set
compose.yaml:9: service db: invalid healthcheck.interval: expected a duration such as 30s or 1m30s, got 30
compose.yaml:12: key "user" is already defined on line 11"#;
    assert_eq!(errors(text), expected);
}

#[test]
fn invalid_input_names_its_cause() {
    for (rest, expected) in [
        ("    command: [a\n", "invalid YAML"),
        ("    command: echo 'a\n", "balanced quotes"),
        ("    user: ${A B}\n", "invalid variable reference"),
        ("    user: !secret a\n", "unknown YAML tag"),
        ("    environment:\n      - A: b\n", "invalid entry of environment"),
        ("    env_file: a.env\n", "cannot read env_file \"a.env\": the file does not exist"),
        ("    env_file: /etc/a.env\n", "must be relative"),
        ("    extends: web\n", "extends this service"),
        ("    extends: {file: compose.yaml, service: web}\n", "forms a cycle"),
        ("    volumes: [':/a']\n", "without empty parts"),
        ("    volumes: [{type: bind, target: /a}]\n", "volumes.source is missing"),
        ("    ports: [$PORT]\n", "(variable PORT is not set)"),
        ("    ports: 80\n", "invalid ports: expected a list"),
        ("    scale: 1\n    deploy: {replicas: 2}\n", "scale differs"),
        ("    deploy: {x-flynn: {}}\n", "x-flynn is allowed only"),
        ("    links: [b]\n  b: {image: b, profiles: [p]}\n", "not in an active profile"),
        ("include: [compose.yaml]\n", "include forms a cycle"),
        ("db: {image: postgres}\n", "move services below"),
        ("x-a: &a [*a]\n", "refers to a value that contains it"),
    ] {
        let errors = errors(&format!("{WEB}{rest}"));
        assert!(errors.contains(expected), "{rest}: {errors}");
    }
    assert!(errors("").contains("has no services"));
    assert!(errors("text").contains("expected a mapping"));
    assert!(try_load(&Snapshot::default()).unwrap_err().contains("no compose file found"));
}

#[test]
fn messages_contain_no_values_of_variables() {
    for line in [
        "ports: [$S]",
        "ports: ['$S:80:80']",
        "ports: ['80/$S']",
        "volumes: ['$S:/a']",
        "volumes: ['$S::']",
        "tmpfs: '/a:size=$S'",
        "depends_on: [$S]",
        "networks: [$S]",
        "links: [$S]",
        "secrets: [$S]",
        "env_file: $S",
        "extends: $S",
        "mem_limit: $S",
        "command: $S (",
        "user: ${UNSET:?$S}",
        "env_file: bad.env",
    ] {
        let text = format!("{WEB}    {line}\n");
        let bad = "hunter2!\nA=${hunter2\nB='hunter2";
        let source = snapshot(&[("compose.yaml", &text), (".env", "S=hunter2"), ("bad.env", bad)]);
        let errors = try_load(&source).unwrap_err();
        assert!(!errors.contains("hunter2"), "{line}: {errors}");
    }
}

#[test]
fn other_encodings_are_refused() {
    let unmarked: Vec<u8> = WEB.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, expected) in [
        (unmarked, "compose.yaml:1: the line contains a NUL character"),
        (b"# a\n# caf\xe9\n".to_vec(), "compose.yaml:2: the line is not valid UTF-8"),
    ] {
        let source = Snapshot {
            files: [("compose.yaml".into(), bytes.into())].into(),
            ..Snapshot::default()
        };
        assert!(try_load(&source).unwrap_err().starts_with(expected), "{expected}");
    }
}

#[test]
fn lines_may_end_with_a_carriage_return() {
    let source =
        snapshot(&[("compose.yaml", "services:\r  web: {image: $A}\r"), (".env", "# a\rA=b\r")]);
    assert_eq!(try_load(&source).unwrap().services["web"].image.as_deref(), Some("b"));
}

#[test]
fn expansion_is_limited() {
    let levels =
        |line: fn(usize, usize) -> String| (1..25).map(|n| line(n, n - 1)).collect::<String>();
    let aliases = levels(|n, p| format!("x-{n}: &a{n} [*a{p}, *a{p}, *a{p}]\n"));
    let deep = levels(|n, p| format!("x-{n}: &a{n} [[*a{p}]]\n"));
    for (text, expected) in [
        (format!("x-0: &a0 a\n{aliases}"), "the project is too large"),
        (format!("x-0: &a0 a\n{deep}"), "nested deeper"),
        (format!("x-a: {}{}", "[".repeat(100), "]".repeat(100)), "nested deeper"),
        (format!("{WEB}    user: {}{}", "${A:-".repeat(100), "}".repeat(100)), "nested deeper"),
        (format!("{WEB}    ports: [1-65535]"), "the project is too large"),
        ("#".repeat(MAX_FILE_SIZE + 1), "larger than the limit of 1 MiB"),
    ] {
        assert!(errors(&text).contains(expected), "{expected}: {}", errors(&text));
    }
    let variables = format!("A0=text\n{}", levels(|n, p| format!("A{n}=$A{p}$A{p}$A{p}\n")));
    let source = snapshot(&[("compose.yaml", WEB), (".env", &variables)]);
    assert!(try_load(&source).unwrap_err().contains("the project is too large"));
}

#[test]
fn keys_without_a_field_keep_their_location() {
    let over = "\
services:
  web:
    privileged: true
    x-other: 1
    x-flynn: {domain: a}
    deploy:
      resources: {reservations: {devices: [{capabilities: [gpu]}]}}
    volumes: ['./a:/a:rshared']
    networks: {default: {ipv4_address: 10.0.0.2}}
";
    let project =
        try_load(&snapshot(&[("compose.yaml", WEB), ("compose.override.yaml", over)])).unwrap();
    let web = &project.services["web"];
    let other: Vec<_> = web.other.iter().map(|key| (&*key.path, key.location.line)).collect();
    let devices = "deploy.resources.reservations.devices";
    assert_eq!(
        other,
        [
            ("volumes.bind.propagation", 8),
            ("networks.ipv4_address", 9),
            (devices, 7),
            ("privileged", 3)
        ]
    );
    assert_eq!(web.locate("image").to_string(), "compose.yaml:3");
    assert_eq!(web.locate("deploy.resources").to_string(), "compose.override.yaml:7");
    assert_eq!(web.extension.as_ref().unwrap().get("domain").unwrap().as_str(), Some("a"));
}

#[test]
fn options_and_the_shell_take_precedence() {
    let text = "name: file\nservices:\n  web: {image: '$A-$B-$C', profiles: [p], build: .}";
    let mut source = snapshot(&[
        ("deploy/a.yaml", text),
        ("deploy/.env", "C=unused"),
        ("b.env", "A=file\nB=file"),
    ]);
    source.variables.insert("A".into(), "shell".into());
    let options = Options {
        files: vec!["deploy/a.yaml".into()],
        env_files: vec!["b.env".into()],
        profiles: vec!["p".into()],
        name: Some("option".into()),
        directory_name: "directory".into(),
        ..Options::default()
    };
    let project = load(&source, &options).unwrap();
    let web = &project.services["web"];
    assert_eq!((&*project.name, web.image.as_deref()), ("option", Some("shell-file-")));
    assert_eq!(
        web.build.as_ref().unwrap().context,
        compose_file::BuildContext::Path(ProjectPath::new("deploy"))
    );
    assert_eq!(project.warnings[0].message, "variable C is not set: using an empty string");
}

#[test]
fn a_collected_snapshot_replays_and_holds_nothing_else() {
    let text = format!(
        "{WEB}    environment: [USED]\n    secrets: [s]\n    volumes: ['./conf:/a', './many:/b', './empty:/c', './none:/d', '/etc:/e']\n\
         secrets:\n  s: {{file: ../files/s}}\n"
    );
    let mut source = snapshot(&[
        ("compose.yaml", &text),
        ("conf/a/b", "b"),
        ("../files/s", "s"),
        ("private", "p"),
        ("/etc/x", "x"),
    ]);
    source.files.extend((0..=MAX_MOUNT_ENTRIES).map(|n| (format!("many/{n}"), File::default())));
    source.directories.insert("empty".into());
    source.variables.extend([("USED".into(), "1".into()), ("UNUSED".into(), "2".into())]);

    let (project, collected) = collect(&source, &Options::default()).unwrap();
    assert_eq!(try_load(&collected), Ok(project));
    assert_eq!(Vec::from_iter(collected.files.keys()), ["../files/s", "compose.yaml", "conf/a/b"]);
    assert_eq!(Vec::from_iter(collected.variables.keys()), ["USED"]);
    for (path, expected) in [
        ("conf", Content::Directory([("a/b".into(), "b".into())].into())),
        ("many", Content::TooLarge),
        ("empty", Content::Directory([].into())),
        ("none", Content::Missing),
    ] {
        assert_eq!(read_content(&collected, &ProjectPath::new(path)), Ok(expected));
    }
}

#[test]
fn paths_that_leave_the_project_are_recognized() {
    for (path, is_inside, is_host_path) in [
        ("./a/../b", true, false),
        ("a/../../b", false, false),
        ("a\\..\\..\\b", false, false),
        ("/a/..", false, true),
        ("~/../a", false, true),
        ("C:\\a", false, true),
    ] {
        let path = ProjectPath::default().join(path);
        assert_eq!((path.is_inside(), path.is_host_path()), (is_inside, is_host_path), "{path}");
    }
}

#[test]
fn a_variable_is_removed_however_it_is_written() {
    for (text, expected) in [
        ("A=1\nKEY='{\n  \"auth\": \"x\"\n}'\nB=2\n", "A=1\nB=2\n"),
        ("KEY=\"a:b@c \\\"\nd:e@f\" # two\r\nB=2\r\n", "B=2\r\n"),
        ("KEY=x\n export\tKEY = 'y\nz'\nB=2\nKEY: x", "B=2\n"),
        ("\u{feff}KEY=x\nB=2", "B=2"),
        ("A=1\rKEY='x\ry'\rB=2\r", "A=1\rB=2\r"),
        ("A='1' KEY=x\nKEY='x' B=2\n", "A='1'\n B=2\n"),
        ("A=1\nKEY='x\ny\n", "A=1\n"),
        ("A=1\nB='x\nKEY=y\n", "A=1\n"),
    ] {
        assert_eq!(without_variable(text.as_bytes(), "KEY", false).unwrap(), expected);
    }
    let utf16: Vec<u8> = "\u{feff}KEY=x\r\nB=ü".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(without_variable(&utf16, "KEY", false).unwrap(), "B=ü");
    let unrelated = b"# KEY=\nKEY_2=1\nA='\nKEY=1\n'\nnot valid\n";
    assert_eq!(without_variable(unrelated, "KEY", false), None);
    assert!(without_variable(unrelated, "KEY", true).unwrap().ends_with("KEY=1\n'\n"));
}
