//! The templates in the repository's `templates` directory.

/// A template that every cluster offers.
#[derive(Debug)]
pub struct BuiltIn {
    pub name: &'static str,
    /// The name as its makers write it.
    pub title: &'static str,
    /// The services that a managed database replaces by default.
    pub managed: &'static [&'static str],
    pub description: &'static str,
    pub website: &'static str,
    /// How to log in for the first time.
    pub login: &'static str,
    /// The text of `docker-compose.yml`.
    pub compose: &'static str,
    /// The text of `template.toml`.
    pub template: &'static str,
}

impl BuiltIn {
    /// The date in the comment of the variable `version`, as YYYY-MM-DD. The version is from that day or earlier.
    pub fn released_by(&self) -> Option<&'static str> {
        self.template.lines().find_map(|line| Some(line.split_once("# released by ")?.1))
    }
}

const GENERATED_LOGIN: &str = "Log in with admin_user and admin_password.";
const ROUTE_LOGIN: &str = "Open the site as admin with route_password, and create its administrator. Then remove the route's password.";

macro_rules! built_in {
    ($($name:literal $title:literal [$($managed:literal)*] $description:literal $website:literal $login:expr;)*) => {
        /// All built-in templates, sorted by name.
        pub const BUILT_IN: &[BuiltIn] = &[$(BuiltIn {
            name: $name,
            title: $title,
            managed: &[$($managed),*],
            description: $description,
            website: $website,
            login: $login,
            compose: include_str!(concat!("../../../../../templates/", $name, "/docker-compose.yml")),
            template: include_str!(concat!("../../../../../templates/", $name, "/template.toml")),
        },)*];
    };
}

built_in! {
    "freshrss" "FreshRSS" [] "Feed reader" "https://freshrss.org"
        GENERATED_LOGIN;
    "ghost" "Ghost" [] "Blog and newsletter" "https://ghost.org"
        "Open /ghost as admin with route_password, and create its administrator. Then remove the route's password.";
    "gitea" "Gitea" ["db"] "Git hosting over HTTPS" "https://about.gitea.com"
        GENERATED_LOGIN;
    "linkding" "linkding" [] "Bookmark manager" "https://linkding.link"
        GENERATED_LOGIN;
    "miniflux" "Miniflux" ["db"] "Minimal feed reader" "https://miniflux.app"
        GENERATED_LOGIN;
    "n8n" "n8n" ["db"] "Workflow automation" "https://n8n.io"
        ROUTE_LOGIN;
    "nextcloud" "Nextcloud" ["db"] "Files, calendars and contacts" "https://nextcloud.com"
        GENERATED_LOGIN;
    "paperless-ngx" "Paperless-ngx" ["db"] "Document archive with text recognition" "https://docs.paperless-ngx.com"
        GENERATED_LOGIN;
    "umami" "Umami" ["db"] "Web analytics" "https://umami.is"
        "Log in as admin with admin_password.";
    "uptime-kuma" "Uptime Kuma" [] "Uptime monitoring and status pages" "https://uptime.kuma.pet"
        ROUTE_LOGIN;
    "vaultwarden" "Vaultwarden" [] "Password manager for Bitwarden clients" "https://github.com/dani-garcia/vaultwarden"
        "Open /admin with admin_token, invite your email address, then register with it.";
}
