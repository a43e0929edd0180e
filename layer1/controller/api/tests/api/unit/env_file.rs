//! Unit tests of `env_file`.

use controller_api::env_file::parse;

fn value(line: &str) -> Result<String, String> {
    let vars = parse(line).map_err(|error| error.to_string())?;
    assert_eq!(vars.len(), 1, "{line}");
    Ok(vars[0].1.clone())
}

#[test]
fn values_parse_as_in_other_tools() {
    for (line, want) in [
        ("A=1", "1"),
        ("  export A=1  ", "1"),
        ("export\tA = spaced out \r\n", "spaced out"),
        ("A=", ""),
        ("A=\"\"", ""),
        ("A= # nothing", ""),
        ("A=x # why", "x"),
        ("A=x#y", "x#y"),
        ("A=#c0ffee", "#c0ffee"),
        ("A=https://a.test/#/page?x=1&y=2", "https://a.test/#/page?x=1&y=2"),
        ("A=it's fine", "it's fine"),
        ("A=pa$$w0rd", "pa$$w0rd"),
        ("A=\"$HOME ${B} \\$C\"", "$HOME ${B} $C"),
        ("A='$HOME \\n'", "$HOME \\n"),
        ("A=\"a b\" # why", "a b"),
        ("A='a # b'#why", "a # b"),
        ("A=\"say \\\"hi\\\"\"", "say \"hi\""),
        ("A=\"one\\ntwo\"", "one\ntwo"),
        ("A=\"one\r\ntwo\r\n\"\r\n", "one\ntwo\n"),
        ("A='it'\\''s'", "it's"),
        ("A=`both ' and \"`", "both ' and \""),
        ("A=C:\\new\\table", "C:\\new\\table"),
        ("A=\"C:\\table\"", "C:\\table"),
        ("A={\"a\": [1, 2]}", "{\"a\": [1, 2]}"),
        ("A=b=c==", "b=c=="),
    ] {
        assert_eq!(value(line).as_deref(), Ok(want), "{line}");
    }
}

#[test]
fn a_file_has_comments_and_empty_lines() {
    let text = "# settings\n\nA=1\n  # more\nKEY='-----BEGIN-----\nabc\n-----END-----'\n\nB=2";
    let names: Vec<_> = parse(text).unwrap().into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["A", "KEY", "B"]);
    assert_eq!(parse("").unwrap(), []);
    assert_eq!(parse("# old\rA=1\rB=2\r").unwrap().len(), 2);
}

#[test]
fn errors_include_the_line_number() {
    for (text, want) in [
        ("A=1\nexport MODE\n", "line 2: \"export MODE\" has no value: expected NAME=VALUE"),
        ("A=\"1\n2\"\n2X=1", "line 3: invalid variable name \"2X\": must not start with a digit"),
        ("A='x\nB=1", "line 1: unterminated quote in the value of A"),
        ("A=\"x\" y", "line 1: unexpected \"y\" after the closing quote of A"),
        (
            "\nA= #fff",
            "line 2: \"#fff\" could be the value of A or a comment\nhint: quote the value: A='#fff'",
        ),
        (
            "A={\"a\":\"x # y\"}",
            "line 1: \"# y\\\"}\" could be part of A or a comment\nhint: put the value in single quotes",
        ),
    ] {
        assert_eq!(parse(text).unwrap_err().to_string(), want, "{text}");
    }
}
