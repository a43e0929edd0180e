//! Tests of `pages::clients`.

use dashboard::internals::clients::offers;

#[test]
fn the_visitors_system_comes_first() {
    for (agent, first) in [
        ("Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7)", "flynn_darwin_arm64"),
        ("Mozilla/5.0 (Windows NT 10.0; Win64; x64)", "flynn_windows_amd64.exe"),
        ("Mozilla/5.0 (X11; Ubuntu; Linux aarch64; rv:140.0)", "flynn_linux_arm64"),
        ("Mozilla/5.0 (Linux; Android 10; K)", "flynn_linux_amd64"),
    ] {
        let offers = offers("0123  flynn_linux_amd64\n", agent);
        assert_eq!(offers[0].platform.file, first, "{agent}");
    }
}
