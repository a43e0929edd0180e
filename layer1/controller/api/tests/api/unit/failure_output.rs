//! Unit tests of `failure::output`.

use controller_api::{error_line, is_error_line};

#[test]
fn errors_differ_from_their_surroundings() {
    for line in [
        "./main.go:5:2: undefined: x",
        "error[E0425]: cannot find value `x`",
        "src/a.ts(1,7): error TS2322: Type 'string' is not assignable",
        "SyntaxError: Unexpected token",
        "sh: 1: tsc: not found",
        "[ERROR] /app/A.java:[3,1] ';' expected",
        "app.rb:1:in `fetch': key not found: \"A\" (KeyError)",
    ] {
        assert!(is_error_line(line), "{line}");
    }
    for line in [
        "Compiling thiserror v2.0.0",
        "npm error code 1",
        "a.c:1:2: warning: unused",
        "    at onError: (node:internal)",
        "12:30:01: started",
        "0 errors",
    ] {
        assert!(!is_error_line(line), "{line}");
    }
}

/// What each tool has printed after the output of a failed script.
const TRAILERS: [(&str, &str); 15] = [
    (
        "npm 6",
        "npm ERR! code ELIFECYCLE\nnpm ERR! errno ENOENT\nnpm ERR! \nnpm ERR! Failed at the shop@1.0.0 migrate script.\n\
         npm WARN Local package.json exists, but node_modules missing, did you mean to install?\n\n\
         npm ERR! A complete log of this run can be found in:\nnpm ERR!     /app/.npm/_logs/debug.log",
    ),
    (
        "npm 11, workspace",
        "npm error Lifecycle script `migrate` failed with error:\nnpm error code 1\nnpm error path /app/shop\n\
         npm error workspace shop@1.0.0\nnpm error location /app/shop\nnpm error command failed\n\
         npm error command sh -c node migrate.js",
    ),
    (
        "npm 11, install",
        "npm error code 1\nnpm error path /app\nnpm error command failed\nnpm error command sh -c node migrate.js\n\
         npm error A complete log of this run can be found in: /app/.npm/_logs/debug-0.log",
    ),
    (
        "pnpm 10",
        "\u{2009}ELIFECYCLE\u{2009} Command failed.\n\
         \u{2009}WARN\u{2009}  Local package.json exists, but node_modules missing, did you mean to install?",
    ),
    (
        "pnpm 10, workspace",
        "/app/shop:\n\u{2009}ERR_PNPM_RECURSIVE_RUN_FIRST_FAIL\u{2009} shop@1.0.0 migrate: `node migrate.js`\nExit status 1",
    ),
    ("pnpm 12", "[ELIFECYCLE] Command failed with exit code 127."),
    (
        "pnpm 12, workspace",
        "[ELIFECYCLE] Command failed with exit code 1.\nError: ERR_PNPM_RECURSIVE_RUN_FIRST_FAIL\n\n  \
         × \"pnpm recursive run\" failed in /app/shop\n",
    ),
    (
        "Yarn 1",
        "error Command failed with exit code 127.\n\
         info Visit https://yarnpkg.com/en/docs/cli/run for documentation about this command.",
    ),
    (
        "Yarn 1, workspace",
        "error Command failed.\nExit code: 1\nCommand: /usr/bin/node\nArguments: /yarn/lib/cli.js run migrate\n\
         Directory: /app/shop\nOutput:\n\n\
         info Visit https://yarnpkg.com/en/docs/cli/workspace for documentation about this command.",
    ),
    ("Bun", "error: script \"migrate\" exited with code 127"),
    ("Bun, workspace", "shop migrate: Exited with code 1"),
    ("Bun, install", "error: postinstall script from \"shop\" exited with 1"),
    ("Bun, uncaught exception", "\nBun v1.5.0 (Linux x64)"),
    ("Node.js", "\nNode.js v20.20.2"),
    (
        "Node.js, thrown string",
        "(Use `node --trace-uncaught ...` to show where the exception was thrown)\n\nNode.js v20.20.2",
    ),
];

fn quoted(output: &str) -> String {
    let lines: Vec<_> = output.lines().map(str::to_owned).collect();
    error_line(&lines).unwrap().to_owned()
}

#[test]
fn the_cause_is_quoted_instead_of_a_trailer() {
    for (tool, trailer) in TRAILERS {
        for cause in [
            "sh: 1: drizzle-kit: not found",
            "command not found: drizzle-kit",
            "No migrations directory",
            "Node.js v18 is not supported",
        ] {
            assert_eq!(quoted(&format!("$ migrate\n{cause}\n{trailer}")), cause, "{tool}");
        }
        assert!(!trailer.lines().any(is_error_line), "{tool}");
    }
}

#[test]
fn a_package_managers_own_error_is_quoted() {
    for (before, cause, after) in [
        (
            "yarn run v1.22.22",
            "error Command \"x\" not found.",
            "info Visit https://yarnpkg.com/en/docs/cli/run",
        ),
        ("Error: ERR_PNPM_RECURSIVE_EXEC_FIRST_FAIL\n", "× Command \"x\" not found", ""),
        ("undefined", "ERR_PNPM_RECURSIVE_EXEC_FIRST_FAIL\u{2009} Command \"x\" not found", ""),
        ("", "error: Script not found \"x\"", ""),
        (
            "",
            "npm error Missing script: \"x\"",
            "npm error\nnpm error To see a list of scripts, run:",
        ),
        ("", "error: script \"x\" exited with code 1", ""),
    ] {
        assert_eq!(quoted(&format!("{before}\n{cause}\n{after}")), cause);
    }
}
