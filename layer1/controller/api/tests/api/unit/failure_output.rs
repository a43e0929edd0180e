//! Unit tests of `failure::output`.

use controller_api::is_error_line;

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
