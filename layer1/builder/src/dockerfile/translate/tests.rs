//! Tests of the translation, one row for each construct of Docker's Dockerfile reference that buildah lacks.

use super::*;

fn translated(text: &str, target: Option<&str>, argument: &str) -> Result<Translation, String> {
    let arguments = BuildArguments([("A".to_owned(), argument.to_owned())].into());
    let variable = |name: &str| (name == "NPM_TOKEN").then(|| "it's secret".to_owned());
    let inputs = Inputs { arguments: &arguments, declarations: &[], target, variable: &variable };
    translate(&Parsed::new(text), &inputs)
}

/// The translation of instructions in one stage, without fingerprints.
fn stage(text: &str) -> Result<String, String> {
    let text = translated(&format!("FROM a\n{text}"), None, "")?.text;
    let lines = text.lines().skip(3).filter(|line| !line.starts_with("ARG flynn_"));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

#[test]
fn buildkit_features_are_rewritten() {
    for (text, want) in [
        ("COPY --link --chown=1 a /b", "COPY --chown=1 a /b"),
        ("ADD --link=true --keep-git-dir https://x/y.git /y", "ADD https://x/y.git /y"),
        ("ADD --unpack a.tar /", "ADD a.tar /"),
        ("COPY --chmod=+x a /b", "COPY --chmod=755 a /b"),
        ("COPY --chmod=$MODE a /b", "COPY --chmod=$MODE a /b"),
        ("COPY --chmod=u=rwX,go=rX a /b", "COPY --from=flynn-files-0 a /b"),
        ("COPY --parents */x /b", r#"COPY --from=flynn-files-0 [".","/b/"]"#),
        (
            "COPY --parents --from=i /a/b c/./d .",
            "COPY --from=i [\"/a/b\",\"./a/b\"]\nCOPY --from=i [\"c/./d\",\"./d\"]",
        ),
        ("COPY --exclude=*.md ./docs/ /d", "COPY --exclude=*.md --exclude=docs/*.md ./docs/ /d"),
        ("RUN --security=sandbox --network=none x", "RUN x"),
        ("RUN --mount=dst=/a,readwrite=true x", "RUN --mount=type=bind,rw,target=/a x"),
        (
            "RUN --mount=type=cache,target=/a,sharing=private,ro=false x",
            "RUN --mount=type=cache,rw,sharing=locked,target=/a x",
        ),
        (
            "RUN --mount=type=tmpfs,target=/a,size=1m x",
            "RUN --mount=type=tmpfs,tmpfs-size=1m,target=/a x",
        ),
        ("RUN --mount=type=ssh x ${A-b}", "RUN x ${A-b}"),
        ("ENV B=${A-b}${A:-c} C='${A-b}'", "ENV B=${A:-b}${A:-c} C='${A-b}'"),
        (
            "SHELL [\"bash\",\"-c\"]\nCMD a b",
            "SHELL [\"bash\",\"-c\"]\nCMD [\"bash\",\"-c\",\"a b\"]",
        ),
    ] {
        assert_eq!(stage(text).as_deref(), Ok(want), "{text}");
    }
}

#[test]
fn high_ids_are_mapped_or_reported() {
    let mapped = stage("COPY --chown=app:65536 a /b\nUSER 1000650000:0");
    assert_eq!(mapped.as_deref(), Ok("COPY --chown=app:65411 a /b\nUSER 65207:0"));
    for (text, count) in [
        ("RUN useradd --uid=1000650000 app", 1),
        ("RUN true && chown -R 0:65536 /app", 1),
        ("ARG APP_UID=100000", 1),
        ("RUN chown 65535 /app && sleep 100000", 0),
    ] {
        let warnings = translated(&format!("FROM a\n{text}"), None, "").unwrap().warnings;
        assert_eq!(warnings.iter().filter(|text| text.contains("up to 65535")).count(), count);
    }
}

#[test]
fn secrets_are_the_apps_variables() {
    let env = "RUN --mount=type=secret,id=NPM_TOKEN.T.sh,mode=0444";
    let source = ". /run/secrets/NPM_TOKEN.T.sh;";
    for (text, want) in [
        (
            "id=npm-token x",
            "RUN --mount=type=secret,id=NPM_TOKEN,target=/run/secrets/npm-token x".to_owned(),
        ),
        (
            "target=/NPM_TOKEN,required x",
            "RUN --mount=type=secret,id=NPM_TOKEN,required,target=/NPM_TOKEN x".to_owned(),
        ),
        ("id=NPM_TOKEN,env=T <<E\nx\nE", format!("{env} <<E\n{source}\nx\nE")),
        ("id=other x", "RUN x".to_owned()),
        ("id=NPM_TOKEN,env=T x", format!("{env} {source} x")),
        (
            "id=NPM_TOKEN,env=T [\"x\"]",
            format!(r#"{env} ["/bin/sh","-c","{source} exec \"$@\"","sh","x"]"#),
        ),
        (
            "id=NPM_TOKEN,env=T <<E\n#!/bin/bash\nx\nE",
            format!("{env} {source} /bin/bash /dev/fd/3 3<<'E'\n#!/bin/bash\nx\nE"),
        ),
    ] {
        assert_eq!(stage(&format!("RUN --mount=type=secret,{text}")), Ok(want), "{text}");
    }
    let text = "FROM a\nRUN --mount=type=secret,id=NPM_TOKEN,env=T --mount=type=secret,id=npmrc x";
    let translation = translated(text, None, "").unwrap();
    assert_eq!(translation.secret_files["NPM_TOKEN.T.sh"], "export T=\"it's secret\"\n");
    assert!(
        translation.warnings[0]
            .contains("line 2: the secret npmrc is not set: run `flynn env set NPMRC=")
    );
}

#[test]
fn what_cannot_be_built_is_refused_with_its_line() {
    for (text, want) in [
        ("RUN --security=insecure x", "privileged builder"),
        ("RUN --device=gpu x", "privileged builder"),
        ("RUN --mount=type=ssh,required x", "type=secret"),
        ("RUN --mount=type=secret,id=key,required=true x", "flynn env set KEY="),
        ("ADD git@host:x.git /x", "https://"),
        ("ADD --unpack=true https://x/y.tgz /", "RUN tar"),
        ("COPY --from=i --chmod=g+w a b", "RUN chmod -R g+w"),
        ("COPY --from=i --parents */a b", "list the paths"),
        ("COPY --frm=i a b", "COPY --frm is not supported"),
        ("COPY a", "needs a source and a destination"),
        ("INCLUDE x", "unknown instruction INCLUDE"),
    ] {
        let error = stage(text).unwrap_err();
        assert!(error.starts_with("line 2: ") && error.contains(want), "{error}");
    }
    assert_eq!(translated("# empty", None, "").err().unwrap(), "it has no FROM instruction");
}

#[test]
fn only_the_stages_that_the_target_needs_are_built() {
    let text = "FROM a AS Base\nUSER 1\nFROM BASE AS test\nRUN --security=insecure x\nFROM b\nCOPY --from=BASE /x /x";
    let want = "# escape=\\\nARG A\nFROM a AS base\nUSER 1\nFROM base AS test\nFROM b\nCOPY --from=base /x /x\n";
    assert_eq!(translated(text, None, "").unwrap().text, want);
    assert!(translated(text, Some("test"), "").err().unwrap().starts_with("line 4"));
    assert!(translated(text, Some("prod"), "").err().unwrap().ends_with("are: base, test"));
}

#[test]
fn arguments_and_heredocs_invalidate_the_cache() {
    let fingerprint = |text: &str, argument: &str| {
        let text = translated(text, None, argument).unwrap().text;
        text.lines().find(|line| line.starts_with("ARG flynn_")).unwrap().to_owned()
    };
    assert_ne!(fingerprint("FROM a\nARG A", "1"), fingerprint("FROM a\nARG A", "2"));
    assert_eq!(fingerprint("FROM a\nARG B", "1"), fingerprint("FROM a\nARG B", "2"));
    assert_ne!(
        fingerprint("ARG B=1\nFROM a\nARG B", ""),
        fingerprint("ARG B=2\nFROM a\nARG B", "")
    );
    assert_ne!(fingerprint("FROM a\nRUN <<E\n1\nE", ""), fingerprint("FROM a\nRUN <<E\n2\nE", ""));
}
