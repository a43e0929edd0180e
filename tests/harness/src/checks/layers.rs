//! The layers of the controller: a top-level module may use only those below it, so there is no cycle between them.
//! The modules of [`ACYCLIC`] have no fixed order, but no cycle either.
//!
//! The check follows every path that begins with `crate`, `super` or `self`, in imports and in code. It does not see
//! calls of methods, so a method that a higher layer adds to a lower layer's type is not covered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::tokens::{Token, tokenize};
use super::tree::Tree;

const SOURCE: &str = "layer1/controller/src/";

/// The top-level modules, from the lowest to the highest.
const LAYERS: [&str; 11] = [
    "error",
    "config",
    "store",
    "state",
    "request",
    "identity",
    "apps",
    "integrations",
    "observability",
    "worker",
    "server",
];

/// The layer whose modules must not form a cycle. Its root may use all of them, and they may use its root.
const ACYCLIC: &str = "apps";

/// For each module of [`ACYCLIC`], the others that it uses, each with the place of its first use.
type Uses<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// Every use of a higher layer or of the crate's root, every cycle, and every difference between [`LAYERS`] and the modules.
pub(super) fn violations(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    let mut modules = BTreeSet::new();
    let mut uses = Uses::new();
    for (file, text) in tree.files() {
        let Some(path) = file.strip_prefix(SOURCE).and_then(|it| it.strip_suffix(".rs")) else {
            continue;
        };
        let tokens = tokenize(text);
        if path == "lib" {
            let declarations = tokens.windows(2).filter(|pair| pair[0].text == "mod");
            modules.extend(declarations.map(|pair| pair[1].text));
            continue;
        }
        let module = Vec::from_iter(path.strip_suffix("/mod").unwrap_or(path).split('/'));
        let Some(own) = layer(module[0]) else { continue };
        for Path { segments, line } in paths(&tokens, &module) {
            if let ([ACYCLIC, from, ..], [ACYCLIC, to, ..]) = (&module[..], &segments[..])
                && from != to
            {
                uses.entry(*from)
                    .or_default()
                    .entry(*to)
                    .or_insert_with(|| format!("{file}:{line}"));
            }
            let Some(&name) = segments.first() else { continue };
            let problem = match layer(name) {
                Some(used) if used <= own => continue,
                Some(_) => format!("{} must not use {name}, which is a higher layer", module[0]),
                None => format!(
                    "`{name}` in the crate's root is not a layer: name the module that defines it"
                ),
            };
            found.push(format!("{file}:{line}: {problem}"));
        }
    }
    for name in modules.symmetric_difference(&BTreeSet::from(LAYERS)) {
        let problem = match layer(name) {
            Some(_) => format!("the layer {name} is not a module: update"),
            None => format!("the module {name} has no layer: move it into one, or add it to"),
        };
        found.push(format!("{SOURCE}lib.rs: {problem} LAYERS in {}", file!()));
    }
    // A group of imports has several paths into one layer.
    found.dedup();
    found.extend(cycles(&uses));
    found
}

/// Describes the shortest cycles, so that one wrong import is not reported for every module that it affects.
fn cycles(uses: &Uses<'_>) -> Vec<String> {
    let mut all = Vec::from_iter(uses.keys().filter_map(|module| shortest_cycle(uses, module)));
    all.sort_by_key(Vec::len);
    let mut reported = BTreeSet::new();
    let mut found = Vec::new();
    for cycle in all {
        if cycle.iter().any(|module| reported.contains(module)) {
            continue;
        }
        let steps = cycle
            .windows(2)
            .map(|pair| format!("{} uses {} ({})", pair[0], pair[1], uses[pair[0]][pair[1]]));
        let steps = Vec::from_iter(steps).join(", ");
        found.push(format!("{SOURCE}{ACYCLIC}: its modules form a cycle: {steps}"));
        reported.extend(cycle);
    }
    found
}

/// The modules on the shortest way from `start` back to it, including both ends.
fn shortest_cycle<'a>(uses: &Uses<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut visited = BTreeSet::new();
    let mut ways = VecDeque::from([vec![start]]);
    while let Some(way) = ways.pop_front() {
        for &next in uses.get(way.last()?).into_iter().flat_map(BTreeMap::keys) {
            let longer = [&way[..], &[next]].concat();
            if next == start {
                return Some(longer);
            }
            if visited.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

fn layer(name: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| *layer == name)
}

/// A path from the crate's root.
struct Path<'a> {
    segments: Vec<&'a str>,
    line: usize,
}

/// The paths in the file of `module` that begin with `crate`, `super` or `self`.
fn paths<'a>(tokens: &[Token<'a>], module: &[&'a str]) -> Vec<Path<'a>> {
    // Each open brace has an entry, which has a name if it belongs to an inline module.
    let mut braces = Vec::new();
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let before = |distance| at.checked_sub(distance).map(|at: usize| tokens[at].text);
        match token.text {
            "{" => braces.push(before(1).filter(|_| before(2) == Some("mod"))),
            "}" => _ = braces.pop(),
            "crate" | "super" | "self" if before(1) != Some("::") => {
                let scope = module.iter().chain(braces.iter().flatten()).copied().collect();
                follow(&tokens[at..], scope, &mut found);
            }
            _ => {}
        }
    }
    found
}

/// Follows the rest of a path from the module `segments`.
fn follow<'a>(tokens: &[Token<'a>], mut segments: Vec<&'a str>, found: &mut Vec<Path<'a>>) {
    let [first, rest @ ..] = tokens else { return };
    match first.text {
        "crate" => segments.clear(),
        "super" => _ = segments.pop(),
        "self" => {}
        "{" => {
            let items = group_items(tokens).into_iter();
            return items.for_each(|item| follow(item, segments.clone(), found));
        }
        name => segments.push(name),
    }
    match rest {
        [Token { text: "::", .. }, rest @ ..] => return follow(rest, segments, found),
        // An alias of the root would hide the paths that begin with it.
        [Token { text: "as", .. }, alias, ..] if segments.is_empty() => segments.push(alias.text),
        _ => {}
    }
    found.push(Path { segments, line: first.line });
}

/// The tokens from the start of each item of the group in braces with which `tokens` begin.
fn group_items<'a, 'b>(tokens: &'b [Token<'a>]) -> Vec<&'b [Token<'a>]> {
    let (mut items, mut open) = (Vec::new(), 0);
    for (at, pair) in tokens.windows(2).enumerate() {
        match pair[0].text {
            "{" => open += 1,
            "}" if open == 1 => break,
            "}" => open -= 1,
            _ => {}
        }
        if open == 1 && ["{", ","].contains(&pair[0].text) && pair[1].text != "}" {
            items.push(&tokens[at + 1..]);
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(modules: &[&str], file: &str, text: &str) -> Vec<String> {
        let lib = modules.iter().map(|name| format!("mod {name};\n")).collect::<Vec<_>>().concat();
        let files = [("lib.rs", lib + "pub use config::Config;"), (file, text.to_owned())];
        violations(&Tree::new(files.map(|(path, text)| (format!("{SOURCE}{path}"), text)).into()))
    }

    #[test]
    fn every_form_of_an_upward_path_is_found() {
        for (file, text) in [
            ("store/a.rs", "use crate::apps::jobs;"),
            ("store/a.rs", "pub(crate) use crate::apps as other;"),
            ("store/a.rs", "use crate::{error::{Error, Result}, apps::{self, jobs},};"),
            ("store/a.rs", "use {std::fmt, crate::{{apps}}};"),
            ("store/a.rs", "fn f() { let c = '\"'; crate :: apps::run::<u8>() }"),
            ("store/a.rs", "macro_rules! m { () => { $crate::apps::run() } }"),
            ("store/a.rs", "#[serde(with = \"crate::apps::format\")] struct A;"),
            ("store/mod.rs", "use super::apps;"),
            ("config.rs", "use super::apps;"),
            ("store/a.rs", "use self::super::super::apps;"),
            ("store/a/mod.rs", "use super::{rows, super::apps};"),
            ("store/a.rs", "mod tests { fn f() { super::super::super::apps::run() } }"),
            ("store/a.rs", "mod inner { fn f() {} } use super::super::apps;"),
        ] {
            let found = check(&LAYERS, file, &format!("//! A file.\n{text}"));
            let own = file.split(['/', '.']).next().unwrap();
            let want =
                format!("{SOURCE}{file}:2: {own} must not use apps, which is a higher layer");
            assert_eq!(found, [want], "{text}");
        }
    }

    #[test]
    fn lower_layers_and_modules_that_only_share_a_name_are_allowed() {
        for text in [
            "use crate::{config::Config, error::{self, Error}, store::{apps, rows}};",
            "use super::apps; use self::worker::Queue; use other::apps;",
            "pub(crate) fn f(self) -> u8 { self as u8 } pub(super) struct A;",
            "mod tests { use super::super::apps; use super::*; }",
            "/// See [`crate::apps`].\nconst A: &str = \"see crate::apps\";",
        ] {
            assert_eq!(check(&LAYERS, "store/a.rs", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn the_root_is_no_way_around_the_order() {
        for (text, name) in [
            ("use crate::{Config, store};", "Config"),
            ("fn f() { super::start() }", "start"),
            ("use crate::*;", "*"),
            ("use crate as root;", "root"),
            ("use super::{self as root};", "root"),
        ] {
            let found = check(&LAYERS, "server/mod.rs", text);
            let want = format!("`{name}` in the crate's root is not a layer");
            assert!(matches!(&found[..], [only] if only.contains(&want)), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_cycle_among_the_modules_of_apps_is_reported_once() {
        let check = |last: &str| {
            let lib = LAYERS.map(|name| format!("mod {name};\n")).concat();
            let files = [
                ("lib.rs", lib.as_str()),
                ("apps/mod.rs", "use self::{a, b, c};"),
                ("apps/a.rs", "use super::b; use crate::apps::helper;"),
                ("apps/b/mod.rs", "use crate::apps::{b::inner, c::{self, C}};"),
                ("apps/c/inner.rs", last),
            ];
            violations(&Tree::new(
                files.map(|(path, text)| (format!("{SOURCE}{path}"), text.to_owned())).into(),
            ))
        };
        assert_eq!(check("use super::a; use crate::store::a;"), [""; 0]);
        let want = format!(
            "{SOURCE}apps: its modules form a cycle: a uses b ({SOURCE}apps/a.rs:1), \
             b uses c ({SOURCE}apps/b/mod.rs:1), c uses a ({SOURCE}apps/c/inner.rs:1)"
        );
        for text in ["use super::super::a;", "fn f() { crate::apps::a::run() }"] {
            assert_eq!(check(text), [want.as_str()], "{text}");
        }
    }

    #[test]
    fn modules_and_layers_must_match() {
        let found = check(&[&LAYERS[1..], &["billing"]].concat(), "billing.rs", "");
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("the module billing has no layer"), "{found:?}");
        assert!(found[1].contains("the layer error is not a module"), "{found:?}");
    }
}
