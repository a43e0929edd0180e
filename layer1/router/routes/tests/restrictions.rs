//! Which restricted routes apply to the spellings of a path.
#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use routes::{DEFAULT_PORT, Domain, Matcher, PathPrefix, Restrictions, Rule, Table};

/// The restrictions of a path on a domain with these routes. Restricted ones end with `!`.
fn restrictions(routes: &'static str, path: &str) -> Restrictions<&'static str> {
    let rules = routes.split(' ').enumerate().map(|(number, route)| {
        let id = format!("00000000-0000-4000-8000-{number:012x}").parse().unwrap();
        let path = PathPrefix::parse(route.trim_end_matches('!')).unwrap();
        let domain = Domain::parse("h.x").unwrap();
        (Rule { id, matcher: Matcher::Http { port: DEFAULT_PORT, domain, path } }, route)
    });
    let (mut table, _) = Table::build(rules);
    table.restrict(|route| route.ends_with('!'));
    table.find_with_restrictions(DEFAULT_PORT, "h.x", path).unwrap().1
}

fn check(routes: &'static str, want: &[&'static str], paths: &str) {
    for path in paths.split_whitespace() {
        assert_eq!(restrictions(routes, path), Restrictions::Of(want.to_vec()), "{path}");
    }
}

#[test]
fn a_restriction_covers_other_spellings() {
    let paths = r"/admin /admin/ /admin/x /ADMIN /adm%C4%B1n /adm%C4%B0n /%61dmin /%2561dmin /./admin
        /%2e/admin /x/../admin /x/y/%2E%2e/.%2e/admin /x/%252e%252e/admin /x/..;/admin /x/..%20/admin
        /x/..%5cadmin /x\..\admin /\admin //admin //x/admin /\x/admin /%2fadmin /admin%2fx /admin\x /admin;x/y
        /admin%3bx /;x/admin /;x%2fy/admin /admin. /admin%20/x /%20admin /admin%09 /admin%a0 /admin%00x
        /admin%3fx /admin%23 /admin.json /admin.json/ /index.php/admin /x/App.PHP/admin/y admin
        http://h.x/admin /admin/../x";
    check("/ /admin!", &["/admin!"], paths);
    check("/ /a/B!", &["/a/B!"], "/A/b /a;x/b /a/./b /a/x/../b /a//b /a%2Fb/c");
    check("/ /bücher!", &["/bücher!"], "/b%C3%BCcher /B%C3%9CCHER");
}

#[test]
fn other_paths_stay_open() {
    let paths = "/ * /administrator /admin-x /xadmin /blog/admin /blog/admin.js /blog/a%2Fadmin /blog//admin
        /blog/a%20b/admin /blog;x /x/../y /index.php /index.php/blog /admin.d/x /.admin /a..b/admin /%";
    check("/ /admin!", &[], paths);
    check("/ /a/b!", &[], "/a /a/c/b /b/a /a.json /a.x/b");
}

#[test]
fn an_open_route_below_a_restricted_one_opens_only_its_own_spelling() {
    let routes = "/ /admin! /admin/open /admin.css";
    check(
        routes,
        &[],
        "/admin/open /admin/open/ /admin/open/a%2Fb;c//d /admin/open/x.php /admin.css",
    );
    let paths = r"/admin/open/../x /admin/open/..;/x /admin/open/%2e%2e/x /admin/open/..\x /admin/open%2Fx
        /admin/%6fpen /admin//open //admin/open /admin/OPEN /admin/open/index.php/admin";
    check(routes, &["/admin!"], paths);
    check("/! /open /dav.php /ü", &[], "/open/x /dav.php/x /%C3%BC /%c3%bc/x");
    check("/! /open", &["/!"], "/ /x /open/../x //open/x /open%2fx /open/index.php/x");
}

#[test]
fn nested_restrictions_add_up_only_for_other_spellings() {
    check("/! /admin!", &["/admin!"], "/admin /admin/x");
    check("/! /admin!", &["/!", "/admin!"], "/Admin /admin/../x");
}

#[test]
fn domains_without_a_restricted_path_are_not_inspected() {
    for routes in ["/", "/!", "/ /a"] {
        assert_eq!(restrictions(routes, "/a/../b"), Restrictions::Unaffected, "{routes}");
    }
}

#[test]
fn the_work_for_a_request_is_bounded() {
    assert_eq!(restrictions("/ /a!", &"/x".repeat(512)), Restrictions::Of(Vec::new()));
    assert_eq!(restrictions("/ /a!", &"/x".repeat(513)), Restrictions::TooAmbiguous);
    let routes = "/ /1! /2! /3! /4! /5! /6! /7! /8! /9!";
    assert_eq!(restrictions(routes, "//1/2/3/4/5/6/7/8/9"), Restrictions::TooAmbiguous);
}
