//! Parses a Procfile: lines of `TYPE: COMMAND`. It is not YAML: a command may contain any character, including colons
//! and hashes.

/// The process type that serves requests. Other components recognize only this spelling.
const WEB: &str = "web";

/// The process types of a Procfile in its order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Procfile {
    types: Vec<(String, String)>,
    ignored: Vec<usize>,
    respelled: Option<String>,
}

impl Procfile {
    /// Parses a Procfile. Invalid lines are skipped and recorded.
    pub fn parse(text: &str) -> Self {
        let mut procfile = Self::default();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            match entry(line) {
                Some((name, command)) => procfile.insert(name, command),
                None => procfile.ignored.push(index + 1),
            }
        }
        procfile
    }

    /// If a type is declared twice, the last command wins.
    fn insert(&mut self, name: &str, command: String) {
        let mut name = name;
        if is_web(name) && name != WEB {
            self.respelled = Some(name.to_owned());
            name = WEB;
        }
        match self.types.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = command,
            None => self.types.push((name.to_owned(), command)),
        }
    }

    /// The process types in their order.
    pub fn types(&self) -> impl Iterator<Item = &str> {
        self.types.iter().map(|(name, _)| name.as_str())
    }

    pub fn command(&self, process_type: &str) -> Option<&str> {
        let wanted = if is_web(process_type) { WEB } else { process_type };
        let found = self.types.iter().find(|(name, _)| name == wanted);
        found.map(|(_, command)| command.as_str())
    }

    /// The line numbers of invalid lines.
    pub fn ignored(&self) -> &[usize] {
        &self.ignored
    }

    /// The file's spelling of `web`, if it differs in case.
    pub fn respelled_web(&self) -> Option<&str> {
        self.respelled.as_deref()
    }
}

fn is_web(name: &str) -> bool {
    name.eq_ignore_ascii_case(WEB)
}

/// Parses one line. Non-breaking spaces, as pasted from web pages, become spaces.
fn entry(line: &str) -> Option<(&str, String)> {
    let (name, command) = line.split_once(':')?;
    let name = name.trim_end();
    let bare = ['"', '\''].iter().find_map(|quote| name.strip_prefix(*quote)?.strip_suffix(*quote));
    let name = bare.unwrap_or(name);
    let command = unquoted(command.trim()).replace('\u{a0}', " ");
    (is_process_type(name) && !command.is_empty()).then_some((name, command))
}

/// Whether a text can be the name of a process type: letters, digits, `-` and `_`.
pub fn is_process_type(name: &str) -> bool {
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    !name.is_empty() && name.len() <= 100 && name.bytes().all(is_known)
}

/// Removes YAML-style quotes around a whole command.
fn unquoted(command: &str) -> &str {
    for quote in ['"', '\''] {
        let inner = command.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
        if let Some(inner) = inner.filter(|inner| !inner.contains(quote) && inner.contains(' ')) {
            return inner;
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn commands_may_contain_any_character() {
        let text = "# comment\n\nweb:  bundle exec rackup -p $PORT # here\r\nclock:./clock a:b\n\
            no type\nbad name: x\nempty:\nquoted: \"node server.js --a 'b'\"\ntwo: \"a b\" \"c\"\nweb: last\n";
        let procfile = Procfile::parse(text);
        let found: Vec<_> = procfile.types.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
        assert_eq!(
            found,
            [
                ("web", "last"),
                ("clock", "./clock a:b"),
                ("quoted", "node server.js --a 'b'"),
                ("two", "\"a b\" \"c\""),
            ]
        );
        assert_eq!(procfile.ignored(), [5, 6, 7]);
        assert_eq!(procfile.command("nothing"), None);
    }

    #[test]
    fn common_variations_are_accepted() {
        for (text, command) in [
            ("web: node server.js", "node server.js"),
            ("web: node server.js\r\n", "node server.js"),
            ("Web: node server.js", "node server.js"),
            ("WEB :\tnode server.js\t", "node server.js"),
            ("\n\n# how to start\n  web:node server.js", "node server.js"),
            ("\"web\": 'node server.js'", "node server.js"),
            ("web:\u{a0}node\u{a0}server.js", "node server.js"),
            ("web: node server.js # on $PORT", "node server.js # on $PORT"),
        ] {
            let procfile = Procfile::parse(text);
            assert_eq!(procfile.types().collect::<Vec<_>>(), ["web"], "{text:?}");
            assert_eq!(procfile.command("web"), Some(command), "{text:?}");
            assert!(procfile.ignored().is_empty(), "{text:?}");
        }
        let procfile = Procfile::parse("Web: a\nWorker: b\n");
        assert_eq!(procfile.respelled_web(), Some("Web"));
        assert_eq!(procfile.types().collect::<Vec<_>>(), ["web", "Worker"], "other names are free");
        // Older releases use the file's spelling.
        assert_eq!(procfile.command("Web"), Some("a"));
        assert_eq!(Procfile::parse("web: a\n").respelled_web(), None);
    }

    proptest! {
        #[test]
        fn procfiles_round_trip(
            types in proptest::collection::btree_map("[a-z0-9_-]{1,12}", "[!-~&&[^'\"#]][ -~&&[^'\"]]{0,30}[!-~&&[^'\"]]", 0..6)
        ) {
            let text: String = types.iter().map(|(name, command)| format!("{name}: {command}\n")).collect();
            let procfile = Procfile::parse(&text);
            prop_assert_eq!(procfile.types().collect::<Vec<_>>(), types.keys().collect::<Vec<_>>());
            for (name, command) in &types {
                prop_assert_eq!(procfile.command(name), Some(command.as_str()));
            }
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in any::<String>()) {
            let procfile = Procfile::parse(&text);
            prop_assert!(procfile.types().all(is_process_type));
        }
    }
}
