//! Finds a setting with which an app asks for a password or denies access, and which its web server ignores. The site
//! would be public, so the controller refuses it unless the app's routes are restricted.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde_json::Value;
use slug::SlugInfo;

use crate::htaccess;
use crate::layout::Layout;

/// How much of a file is read, in bytes.
const MAX_LENGTH: u64 = 1 << 20;
/// Heroku's static buildpack asks for a password if the app has this variable.
const USERNAME_VARIABLE: &str = "BASIC_AUTH_USERNAME";
/// The files of other servers and hosting services, and what restricts access in them, in lowercase without spaces.
const FOREIGN_SETTINGS: [(&str, &[&str]); 7] = [
    ("_headers", &["basic-auth:"]),
    ("_redirects", &["role="]),
    ("netlify.toml", &["basic-auth=", "basic-auth\"=", "role=["]),
    ("nginx.conf", &["auth_basic_user_file", "auth_request/"]),
    ("Caddyfile", &["basicauth", "basic_auth", "forward_auth"]),
    ("web.config", &["<denyusers=", "accesstype=\"deny\"", "allowunlisted=\"false\""]),
    ("Web.config", &["<denyusers=", "accesstype=\"deny\"", "allowunlisted=\"false\""]),
];
/// Dependencies, whose rules only keep visitors from running their files. Akismet is a part of WordPress.
const DEPENDENCIES: [&str; 3] = ["node_modules", "vendor", "akismet"];
const APACHE: &str = "heroku-php-apache2";

/// Describes the first such setting. `static_roots` are the directories of the file server, relative to the app.
pub(crate) fn find(layout: &Layout, info: &SlugInfo, static_roots: &[PathBuf]) -> Option<String> {
    let app = App(layout.app.canonicalize().ok()?);
    let has_username = layout.variable(USERNAME_VARIABLE).is_some_and(|name| !name.is_empty());
    let variable = has_username && !static_roots.is_empty();
    app.find(info, static_roots).or(variable.then(|| format!("the variable {USERNAME_VARIABLE}")))
}

/// The app's canonical directory. The builder has more privileges than the app, so it reads nothing outside.
struct App(PathBuf);

impl App {
    fn find(&self, info: &SlugInfo, static_roots: &[PathBuf]) -> Option<String> {
        let project = self.read(Path::new(".flynn/project")).unwrap_or_default();
        let project = Path::new(project.trim_end_matches('\n'));
        let in_static_site = |root: &PathBuf| {
            (self.find_static_setting(project))
                .or_else(|| self.find_static_setting(root))
                .or_else(|| self.find_htaccess(root))
        };
        let in_php_site = |name: &str| {
            let root = self.php_root_without_apache(project, info.command(name)?)?;
            self.find_htaccess(&root)
        };
        let mut types = info.process_types().into_iter();
        static_roots.iter().find_map(in_static_site).or_else(|| types.find_map(in_php_site))
    }

    fn find_static_setting(&self, directory: &Path) -> Option<String> {
        let read = |name: &str| self.read(&directory.join(name));
        let json = |name: &str| serde_json::from_str::<Value>(&read(name)?).ok();
        let has_basic_auth = json("static.json").is_some_and(|settings| {
            !matches!(settings["basic_auth"], Value::Null | Value::Bool(false))
        });
        if has_basic_auth {
            return Some(format!("basic_auth in {}", directory.join("static.json").display()));
        }

        let has_foreign_setting = |(name, marks): &(&str, &[&str])| {
            let text = read(name).unwrap_or_default().to_lowercase().replace([' ', '\t'], "");
            let mut lines = text.lines().filter(|line| !line.starts_with('#'));
            lines.any(|line| marks.iter().any(|mark| line.contains(mark)))
        };
        let name = if read("Staticfile.auth").is_some() {
            "Staticfile.auth"
        } else if json("staticwebapp.config.json").is_some_and(|file| restricts_on_azure(&file)) {
            "staticwebapp.config.json"
        } else if self.has_restricting_htaccess(directory) {
            ".htaccess"
        } else {
            FOREIGN_SETTINGS.into_iter().find(has_foreign_setting)?.0
        };
        Some(rules_in(&directory.join(name)))
    }

    /// The document root, if the command starts a PHP server that does not read `.htaccess` files.
    fn php_root_without_apache(&self, project: &Path, command: &str) -> Option<PathBuf> {
        let default_root = self.read(&project.join(".flynn/php/root"))?;
        // The command may be a script that starts the server.
        let words = command.split_whitespace();
        let scripts = Vec::from_iter(words.filter_map(|word| self.read(&project.join(word))));
        let mut lines = command.lines().chain(scripts.iter().flat_map(|text| text.lines()));
        let servers = [APACHE, "heroku-php-nginx", "php -S", "artisan serve"];
        let line = lines.find(|line| servers.iter().any(|server| line.contains(server)))?;
        if line.contains(APACHE) {
            return None;
        }
        let named = project.join(line.split_whitespace().next_back()?.trim_matches(['"', '\'']));
        let is_named = self.resolve(&named).is_some_and(|path| path.is_dir());
        Some(if is_named { named } else { project.join(default_root.trim()) })
    }

    fn find_htaccess(&self, root: &Path) -> Option<String> {
        let entries = self.published(root).into_iter();
        let below = entries.filter(|(_, is_directory)| *is_directory).map(|(path, _)| path);
        let mut directories = [root.to_owned()].into_iter().chain(below);
        let directory = directories.find(|directory| self.has_restricting_htaccess(directory))?;
        Some(rules_in(&directory.join(".htaccess")))
    }

    fn has_restricting_htaccess(&self, directory: &Path) -> bool {
        let names = || {
            let entries = self.published(directory);
            let names = entries.iter().filter_map(|(path, _)| path.file_name());
            names.map(|name| name.to_string_lossy().into_owned()).collect()
        };
        let text = self.read(&directory.join(".htaccess"));
        text.is_some_and(|text| htaccess::restricts_access(&text, names))
    }

    /// The sorted paths below a directory, and whether each is a directory. Links are not followed.
    fn published(&self, root: &Path) -> Vec<(PathBuf, bool)> {
        let mut found = Vec::new();
        let mut pending = vec![root.to_owned()];
        while let Some(directory) = pending.pop() {
            let Some(real) = self.resolve(&directory) else { continue };
            for entry in fs::read_dir(real).into_iter().flatten().flatten() {
                let name = entry.file_name();
                let text = name.to_string_lossy();
                if text.starts_with('.') || DEPENDENCIES.contains(&&*text) {
                    continue;
                }
                let path = directory.join(&name);
                let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
                if is_directory {
                    pending.push(path.clone());
                }
                found.push((path, is_directory));
            }
        }
        found.sort();
        found
    }

    /// Unlike [`Layout::app_text`], this never fails the build, which does not depend on these files.
    fn read(&self, path: &Path) -> Option<String> {
        let file = fs::File::open(self.resolve(path).filter(|path| path.is_file())?).ok()?;
        let mut bytes = Vec::new();
        file.take(MAX_LENGTH).read_to_end(&mut bytes).ok()?;
        Some(slug::decode_lossy(&bytes))
    }

    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        self.0.join(path).canonicalize().ok().filter(|real| real.starts_with(&self.0))
    }
}

fn rules_in(path: &Path) -> String {
    let path = path.strip_prefix(".").unwrap_or(path).to_string_lossy();
    format!("the access rules in {}", path.replace(char::is_control, "?"))
}

/// Whether the settings of Azure Static Web Apps require a role or an address.
fn restricts_on_azure(settings: &Value) -> bool {
    let routes = settings["routes"].as_array().into_iter().flatten();
    let mut roles = routes.filter_map(|route| route["allowedRoles"].as_array());
    let addresses = settings["networking"]["allowedIpRanges"].as_array();
    addresses.is_some_and(|addresses| !addresses.is_empty())
        || roles.any(|roles| !roles.iter().any(|role| role == "anonymous"))
}

#[cfg(test)]
mod tests {
    use slug::{Procfile, Release};

    use super::*;

    const DENY: &str = "Require all denied";

    fn find_in(web: &str, static_roots: &[PathBuf], files: &[(&str, &str)]) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let procfile = Procfile::parse(&format!("web: {web}"));
        let info = SlugInfo::new(Some(procfile), Release::default());
        App(directory.path().canonicalize().unwrap()).find(&info, static_roots)
    }

    #[test]
    fn the_file_server_enforces_no_access_setting() {
        let roles = |role| format!(r#"{{"routes": [{{"allowedRoles": ["{role}"]}}]}}"#);
        for (name, text, is_found) in [
            ("static.json", r#"{"basic_auth": true}"#, true),
            ("static.json", r#"{"basic_auth": false}"#, false),
            ("static.json", "[]", false),
            ("Staticfile.auth", "ann:hash", true),
            (".htaccess", "Require valid-user", true),
            ("site/staff/.htaccess", DENY, true),
            ("site/.htaccess", "Options -Indexes", false),
            ("unpublished/.htaccess", DENY, false),
            ("site/_headers", "/staff/*\n  Basic-Auth: ann:secret", true),
            ("site/_headers", "/*\n  # Basic-Auth: ann:secret\n  X-Frame-Options: DENY", false),
            ("site/_redirects", "/staff/* 200! Role=admin", true),
            ("netlify.toml", "[headers.values]\nBasic-Auth = \"ann:secret\"", true),
            ("nginx.conf", "auth_basic_user_file /etc/users;", true),
            ("staticwebapp.config.json", roles("staff").as_str(), true),
            ("staticwebapp.config.json", roles("anonymous").as_str(), false),
        ] {
            let found = find_in("/runner/static site", &["site".into()], &[(name, text)]);
            assert_eq!(found.is_some(), is_found, "{name}: {text}");
            assert!(found.is_none_or(|found| found.ends_with(&format!(" in {name}"))));
        }
    }

    #[test]
    fn only_apache_enforces_the_rules_of_a_php_app() {
        let private = "public/private/.htaccess";
        for (web, name, is_found) in [
            ("heroku-php-apache2 public/", private, false),
            ("vendor/bin/heroku-php-nginx -C site.conf public/", private, true),
            ("heroku-php-nginx", private, true),
            ("php artisan serve --port $PORT", private, true),
            ("sh nginx.sh", private, true),
            ("sh apache.sh", private, false),
            ("heroku-php-nginx public/", "src/.htaccess", false),
            ("heroku-php-nginx .", "src/.htaccess", true),
            ("heroku-php-nginx public/", "public/wp-content/plugins/akismet/.htaccess", false),
        ] {
            let files = [
                (name, DENY),
                ("public/index.php", ""),
                (".flynn/php/root", "public\n"),
                ("nginx.sh", "set -e\nexec heroku-php-nginx public/"),
                ("apache.sh", "set -e\nexec heroku-php-apache2 public/"),
            ];
            let expected = is_found.then(|| format!("the access rules in {name}"));
            assert_eq!(find_in(web, &[], &files), expected, "{web}");
        }
    }
}
