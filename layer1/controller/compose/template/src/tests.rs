//! Tests of the expansion and of the built-in templates.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};

use super::*;

fn expand_with(text: &str, seed: &str, overrides: &[(&str, &str)]) -> Result<Expansion, Error> {
    let overrides = overrides.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let inputs = Inputs {
        seed: seed.as_bytes(),
        created_at: 1_700_000_000,
        default_domain: &|service| format!("shop-{service}.test"),
        overrides: &overrides.collect(),
    };
    expand(text, &inputs)
}

fn expanded(text: &str) -> Expansion {
    expand_with(text, "seed", &[]).unwrap()
}

fn value(text: &str) -> String {
    expanded(&format!("variables.a = '{text}'")).variables["a"].clone()
}

fn error(text: &str) -> String {
    expand_with(text, "seed", &[]).unwrap_err().to_string()
}

/// Deployed projects would lose their databases if this value changed. Python's `hmac` module gives the same.
#[test]
fn derivation_is_stable() {
    assert_eq!(value("${hash:16}"), "f2a6e64eb5b262ac");
    assert_eq!(value("${password}"), "nzurc6osa444gq52");
}

#[test]
fn secrets_depend_only_on_the_seed_and_their_place() {
    let first = expanded("[variables]\nb = '${password}'\nc = '${password}-${password}'").variables;
    let edited = "[variables]\na = '${password}'\nb = '${password}'\nc = '${uuid} ${password}'";
    let second = expanded(edited).variables;
    assert_eq!(first["b"], second["b"]);
    assert!(second["c"].ends_with(&first["c"][..16]));
    assert_ne!(second["a"], second["b"]);
    assert_ne!(first["c"][..16], first["c"][17..]);
    assert_ne!(expand_with(edited, "other", &[]).unwrap().variables["b"], first["b"]);
}

#[test]
fn helpers_have_dokploys_formats() {
    for (text, length) in [("password", 16), ("password:70", 70), ("hash", 8), ("hash:7", 7)] {
        let value = value(&format!("${{{text}}}"));
        assert_eq!(value.len(), length);
        assert!(value.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()));
    }
    assert_eq!(STANDARD.decode(value("${base64}")).unwrap().len(), 32);
    assert_eq!(STANDARD.decode(value("${base64:64}")).unwrap().len(), 64);
    assert_eq!(hex::decode(value("${jwt:20}")).unwrap().len(), 20);
    let uuid = value("${uuid}");
    assert_eq!((uuid.len(), &uuid[13..15]), (36, "-4"));
    assert!(value("${randomPort}").parse::<u16>().unwrap() > 1024);
    assert!(value("${email}").ends_with("@example.com"));
    assert_eq!(value("${timestamps} ${timestamp}"), "1700000000 1700000000000");
    assert_eq!(value("${timestamps:2030-01-01T00:00:00Z}"), "1893456000");
    assert_eq!(value("${timestampms:2030-01-01}"), "1893456000000");
}

#[test]
fn tokens_are_signed_with_a_variable() {
    let text = r#"[variables]
        claims = '{"role": "anon", "exp": ${timestamps:2030-01-01}}'
        key = "${password}"
        anon = "${jwt:key:claims}""#;
    let variables = expanded(text).variables;
    let (body, signature) = variables["anon"].rsplit_once('.').unwrap();
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(variables["key"].as_bytes()).unwrap();
    mac.update(body.as_bytes());
    mac.verify_slice(&URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
    let claims = URL_SAFE_NO_PAD.decode(body.split_once('.').unwrap().1).unwrap();
    let claims: serde_json::Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!((&claims["role"], &claims["exp"]), (&"anon".into(), &1_893_456_000.into()));
    // A token that is signed with a public text would be a fixed secret.
    let public = "variables.a = '${jwt:literal}'";
    assert_ne!(expand_with(public, "other", &[]).unwrap(), expanded(public));
}

#[test]
fn env_is_a_table_or_lines() {
    let lines = r##"variables = { password = "${password:20}", uid = "${UID:-1000}" }
        config.env = ["# comment", "", "A=${password}", "B='x y'", { C = 5 }, "D=${A} # why", "E=${uid}$$", "F=${G}"]"##;
    let table = r#"variables = { password = "${password:20}" }
        config.env = { A = "${password}", B = "x y", C = 5, D = "${X:-${A}}", E = "1000$", F = "" }"#;
    let (lines, table) = (expanded(lines), expanded(table));
    assert_eq!(lines.env, table.env);
    assert_eq!((&lines.env["A"], &lines.env["D"]), (&table.variables["password"], &table.env["A"]));
    assert_eq!(lines.notes, ["${G} is undefined and left empty"]);
}

#[test]
fn a_variable_may_default_the_entry_that_uses_it() {
    let text = "variables = { port = '${PORT:-80}', KEY = '${KEY}' }\n\
                config.env = { PORT = '${port}', KEY = '${KEY}' }";
    assert_eq!(expanded(text).files[".env"], "KEY=\"\"\nPORT=\"80\"\n");
}

#[test]
fn variables_may_be_named_like_helpers() {
    let text = "variables = { password = '${password}', other = '${password}', url = ':${password} $${x}' }";
    let variables = expanded(text).variables;
    assert_ne!(variables["other"], variables["password"]);
    assert_eq!(variables["url"], format!(":{} ${{x}}", variables["password"]));
}

#[test]
fn overrides_are_literal() {
    let text = "variables.a = '${password}'\nconfig.env = { A = '${a}', B = 'b' }";
    let expansion = expand_with(text, "seed", &[("a", "\"${hash} #\\\n"), ("B", "$$")]).unwrap();
    assert_eq!(expansion.files[".env"], "A=\"\\\"$${hash} #\\\\\\n\"\nB=\"$$$$\"\n");
    let error = expand_with(text, "seed", &[("c", "secret")]).unwrap_err();
    assert_eq!(error.to_string(), "the template has no variable \"c\"; it has: a, A, B");
}

#[test]
fn first_domain_of_a_service_is_its_default_domain() {
    let text = r#"variables = { main = "${domain}", admin_ui = "${domain}" }
        config.env.URL = "https://${main} ${domain}"
        config.domains = [
            { serviceName = "web", port = 80, host = "${main}", path = "/" },
            { serviceName = "api", port = "81", host = "${main}", path = "/api", stripPath = true },
            { serviceName = "web", port = 82, host = "${admin_ui}" },
            { serviceName = "api", port = 83 },
        ]"#;
    let domains = expanded(text).domains;
    let hosts: Vec<&str> = domains.iter().map(|domain| domain.host.as_str()).collect();
    assert_eq!(hosts, ["shop-web.test", "shop-web.test", "shop-admin-ui.test", "shop-api.test"]);
    assert_eq!((domains[0].path.as_deref(), domains[1].path.as_deref()), (None, Some("/api")));
    assert!(domains[1].strip_path && domains[1].port == 81);
    let custom = expand_with(text, "seed", &[("domain", "a.org")]).unwrap();
    assert_eq!((&*custom.domains[1].host, &*custom.env["URL"]), ("a.org", "https://a.org a.org"));
}

#[test]
fn mounts_are_files_that_keep_unknown_names() {
    let text = "[variables]\na = 'x'\n[config]\nmounts = []\nisolated = true\n[[config.mounts]]\n\
                filePath = '/./etc/a.conf'\ncontent = '${a} ${HOME} $$ ${b:-c} ${'\n[[config.mounts]]\nname = 'data'";
    let expansion = expanded(text);
    assert_eq!(expansion.files["../files/etc/a.conf"], "x ${HOME} $$ ${b:-c} ${");
    let notes = [
        "an entry of config.mounts has no filePath and no effect",
        "config.isolated has no effect",
    ];
    assert_eq!(expansion.notes, notes);
    assert!(error("config.mounts = [{ filePath = '../.env' }]").starts_with("invalid filePath"));
}

#[test]
fn bad_templates_are_refused() {
    assert!(error("[variables]\na = ").starts_with("invalid TOML in line 2: "));
    assert!(error("variables.a = '${password:9999}'").ends_with("a length from 1 to 1024"));
    assert!(error("config.env = ['A B=c']").starts_with("invalid name \"A B\""));
    assert!(error("config.domains = [{ serviceName = 'a', port = 0 }]").contains("1 to 65535"));
    assert!(error("variables = { a = '${b}', b = '${a}' }").starts_with("variables.a refers to"));
    let chain = |count: usize, copies: usize| {
        let line = |n| format!("v{n} = '{}'\n", format!("${{v{}}}", n + 1).repeat(copies));
        format!("[variables]\n{}v{count} = 'x'", (0..count).map(line).collect::<String>())
    };
    assert_eq!(expand_with(&chain(40, 1), "", &[]), Err(Error::TooDeep));
    assert_eq!(expand_with(&chain(20, 10), "", &[]), Err(Error::TooLarge));
    let empty = format!("variables.a = '{}'", "${b}".repeat(100_000));
    assert_eq!(expand_with(&empty, "", &[]), Err(Error::TooLarge));
}

#[test]
fn built_in_templates_pin_versions_and_generate_secrets() {
    assert!(BUILT_IN.is_sorted_by_key(|template| template.name));
    for BuiltIn { name, compose, template, .. } in BUILT_IN {
        let (one, other) = (expanded(template), expand_with(template, "other", &[]).unwrap());
        assert_eq!(one.notes, Vec::<String>::new(), "{name}");
        assert_eq!(one.domains[0].host, "shop-web.test", "{name}");
        assert!(compose.contains(":${VERSION}") && !compose.contains(":latest"), "{name}");
        assert_eq!(one.env["VERSION"].split('.').count(), 3, "{name}");
        assert_eq!(expand_with(template, "", &[("version", "1")]).unwrap().env["VERSION"], "1");
        let is_secret =
            |key: &str| ["PASSW", "SECRET", "KEY", "TOKEN"].iter().any(|it| key.contains(it));
        for key in one.env.keys() {
            assert!(compose.contains(&format!("${{{key}}}")), "{name}: {key} is unused");
            assert!(!is_secret(key) || one.env[key] != other.env[key], "{name}: {key} is fixed");
        }
        for (key, value) in compose.lines().filter_map(|line| line.split_once(": ")) {
            let is_setting = !key.trim_start().contains(' ');
            assert!(!(is_setting && is_secret(key)) || value.starts_with("${"), "{name}: {key}");
        }
    }
}

#[test]
fn gitea_has_closed_registration_and_a_generated_administrator() {
    let gitea = BUILT_IN.iter().find(|template| template.name == "gitea").unwrap();
    let env = expanded(gitea.template).env;
    assert_eq!(env["DISABLE_REGISTRATION"], "true");
    assert_eq!(env["ADMIN_PASSWORD"].len(), 24);
}

#[test]
fn every_built_in_template_has_a_generated_login_or_route_password() {
    for BuiltIn { name, template, login, .. } in BUILT_IN {
        let variables = expanded(template).variables;
        let mut secrets = ["admin_password", "admin_token", crate::ROUTE_PASSWORD].into_iter();
        let secret = secrets.find(|secret| variables.contains_key(*secret)).expect(name);
        assert!(variables[secret].len() >= 24 && login.contains(secret), "{name}");
    }
}
