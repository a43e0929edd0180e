//! Recognizes the rules of an Apache `.htaccess` file that restrict access.

/// Whether the rules keep visitors from something. `names` returns the names of the published files and directories that
/// the rules apply to. Boilerplate that protects only files which do not exist or are hidden anyway does not count.
pub(crate) fn restricts_access(text: &str, names: impl FnOnce() -> Vec<String>) -> bool {
    // The patterns of the denied files. `*` stands for the whole directory.
    let mut denied = Vec::new();
    let mut section = None;
    let mut conditions = String::new();
    let text = text.to_lowercase().replace(['"', '\''], "");
    for line in text.lines().map(str::trim) {
        let words = Vec::from_iter(line.trim_end_matches('>').split_whitespace());
        match words[..] {
            ["<files" | "<filesmatch", .., pattern] => section = Some(pattern),
            ["</files" | "</filesmatch"] => section = None,
            ["require", "all", "granted"] => {}
            ["require" | "deny", _, ..] => denied.push(section.unwrap_or("*")),
            ["allow", "from", source, ..] if source != "all" => denied.push(section.unwrap_or("*")),
            ["redirect" | "redirectmatch", "401" | "403" | "404", pattern] => denied.push(pattern),
            ["rewritecond", variable, ..] => conditions.push_str(variable),
            ["rewriterule", pattern, _, ref flags @ ..] => {
                let flags = flags.concat();
                let mut flags = flags.split(['[', ',', ']']);
                let is_forbidden = flags.any(|flag| matches!(flag, "f" | "forbidden" | "r=403"));
                // Other conditions select bots, methods or referrers, and leave the file public.
                if is_forbidden && (conditions.is_empty() || conditions.contains("remote_")) {
                    denied.push(pattern);
                }
                conditions.clear();
            }
            _ => {}
        }
    }
    if denied.is_empty() {
        return false;
    }
    let names = names();
    denied.iter().any(|pattern| may_match(pattern, &names))
}

/// Compares the words of a wildcard pattern or regular expression with the parts of each name, such as its extension.
fn may_match(pattern: &str, names: &[String]) -> bool {
    let words = pattern.split(|char: char| !char.is_alphanumeric() && !"-_".contains(char));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    if words.is_empty() {
        // A pattern with only a literal dot is for hidden files.
        return !pattern.contains(r"\.");
    }
    names.iter().any(|name| name.to_lowercase().split('.').any(|part| words.contains(&part)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restricts(text: &str) -> bool {
        let names = ["index.php", "logo.png", "private", "Users.sql"];
        restricts_access(text, || names.map(str::to_owned).to_vec())
    }

    #[test]
    fn passwords_and_denials_restrict_access() {
        for text in [
            "AuthType Basic\r\nAuthUserFile .htpasswd\r\nRequire valid-user\r\n",
            "<IfModule mod_authz_core.c>\n  Require all denied\n</IfModule>",
            "Order deny,allow\nDeny from all",
            "Order allow,deny\nAllow from 192.0.2.0/24",
            "Require ip 192.0.2.1",
            "<FilesMatch \"\\.(sql|log)$\">\nRequire all denied\n</FilesMatch>",
            "<Files .env>\nDeny from all\n</Files>\nRequire user ann",
            "RewriteRule ^private/ - [F, L]",
            "RewriteCond %{REMOTE_ADDR} !^192\\.0\\.2\\.1$\nRewriteRule .* - [F]",
            "RedirectMatch 403 ^/private",
        ] {
            assert!(restricts(text), "{text}");
        }
    }

    #[test]
    fn boilerplate_does_not_restrict_access() {
        for text in [
            // From Laravel's and Symfony's files.
            "Options -MultiViews -Indexes\nRewriteCond %{HTTP:Authorization} .\n\
             RewriteRule .* - [E=HTTP_AUTHORIZATION:%{HTTP:Authorization}]\n\
             RewriteCond %{REQUEST_FILENAME} !-f\nRewriteRule ^ index.php [L]\nRedirectMatch 307 ^/$ /index.php/",
            // From the file of WordPress.
            "# BEGIN WordPress\nRewriteBase /\nRewriteRule ^index\\.php$ - [L]\nRewriteRule . /index.php [L]",
            "# Require valid-user\nRequire all granted\nAllow from all",
            "<Files ~ \"^\\.ht\">\nDeny from all\n</Files>\nRewriteRule \"(^|/)\\.\" - [F]",
            "<FilesMatch \"\\.(bak|conf|log)$\">\nRequire all denied\n</FilesMatch>",
            "RewriteCond %{HTTP_REFERER} !example\nRewriteRule \\.png$ - [F]",
        ] {
            assert!(!restricts(text), "{text}");
        }
    }
}
