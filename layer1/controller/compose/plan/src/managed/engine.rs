//! The stock database images, and whether a managed database can replace a service that runs one.

use std::ops::RangeInclusive;

/// A provider, and what the images that it replaces have in common.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) provider: &'static str,
    pub(super) port: &'static str,
    /// The provider's variables. Redis has no user and no database.
    pub(super) host: &'static str,
    pub(super) user: Option<&'static str>,
    pub(super) password: &'static str,
    pub(super) database: Option<&'static str>,
    /// Parts of URL schemes and variable names that refer to this engine.
    pub(super) words: &'static [&'static str],
    /// The directories of the image's data.
    data: &'static [&'static str],
    /// Arguments that change nothing that an app relies on. A flag's value must be listed too, unless it is a number.
    harmless: &'static [&'static str],
    pub(super) caveat: &'static str,
}

const POSTGRES: Engine = Engine {
    provider: "postgres",
    port: "5432",
    host: "PGHOST",
    user: Some("PGUSER"),
    password: "PGPASSWORD",
    database: Some("PGDATABASE"),
    words: &["POSTGRES", "POSTGIS", "PG", "PSQL"],
    data: &["/var/lib/postgresql"],
    harmless: &["postgres", "-c", "max_connections", "shared_buffers"],
    caveat: "it is PostgreSQL 17, or 15 for the image postgres:15, and its user is not a superuser",
};
const MYSQL: Engine = Engine {
    provider: "mysql",
    port: "3306",
    host: "MYSQL_HOST",
    user: Some("MYSQL_USER"),
    password: "MYSQL_PASSWORD",
    database: Some("MYSQL_DATABASE"),
    words: &["MYSQL", "MARIA"],
    data: &["/var/lib/mysql"],
    harmless: &[
        "mysqld",
        "mariadbd",
        "--character-set-server",
        "utf8mb4",
        "--default-authentication-plugin",
        "mysql_native_password",
        "--max-connections",
        "--innodb-buffer-pool-size",
    ],
    caveat: "it is MariaDB 11.8, which apps that need MySQL 8 cannot use",
};
const MONGODB: Engine = Engine {
    provider: "mongodb",
    port: "27017",
    host: "MONGO_HOST",
    user: Some("MONGO_USER"),
    password: "MONGO_PWD",
    database: Some("MONGO_DATABASE"),
    words: &["MONGO"],
    data: &["/data"],
    harmless: &["mongod", "--auth", "--quiet", "--bind_ip_all"],
    caveat: "it is MongoDB 8.0, and its user has one database",
};
const REDIS: Engine = Engine {
    provider: "redis",
    port: "6379",
    host: "REDIS_HOST",
    user: None,
    password: "REDIS_PASSWORD",
    database: None,
    words: &["REDIS", "VALKEY"],
    data: &["/data"],
    harmless: &[
        "redis-server",
        "valkey-server",
        "--appendonly",
        "yes",
        "no",
        "--save",
        "--loglevel",
        "warning",
        "notice",
        "--maxmemory-policy",
        "noeviction",
        REQUIRE_PASSWORD,
    ],
    caveat: "it is Valkey, without modules or the command CONFIG",
};
pub(super) const ENGINES: [&Engine; 4] = [&POSTGRES, &MYSQL, &MONGODB, &REDIS];
const REQUIRE_PASSWORD: &str = "--requirepass";

/// Images on Docker Hub, with the major versions that the engine can replace.
const IMAGES: [(&str, &Engine, RangeInclusive<u32>); 8] = [
    ("postgres", &POSTGRES, 12..=17),
    ("postgis/postgis", &POSTGRES, 12..=17),
    ("pgvector/pgvector", &POSTGRES, 12..=17),
    ("mariadb", &MYSQL, 10..=11),
    ("mysql", &MYSQL, 5..=8),
    ("mongo", &MONGODB, 6..=8),
    ("redis", &REDIS, 5..=8),
    ("valkey/valkey", &REDIS, 7..=8),
];
/// Registries that serve the images of Docker Hub under the same names.
const PREFIXES: [&str; 5] =
    ["docker.io/", "index.docker.io/", "mirror.gcr.io/", "public.ecr.aws/docker/", "library/"];

/// A service with a stock database image.
pub(super) struct Stock<'a> {
    pub(super) engine: &'static Engine,
    service: &'a compose_file::Service,
    versions: RangeInclusive<u32>,
    /// `None` if the tag names no version.
    version: Option<u32>,
    /// The version to request. Images with extensions have none, because only the newest version has them all.
    pub(super) requested_version: Option<u32>,
}

/// What the image creates at its first start. Values that are not configured are empty.
#[derive(Default)]
pub(super) struct Login<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    pub(super) database: &'a str,
}

impl<'a> Stock<'a> {
    pub(super) fn find(service: &'a compose_file::Service) -> Option<Self> {
        let image = service.image.as_deref().filter(|_| service.build.is_none())?;
        let image = image.split('@').next()?;
        let image = PREFIXES.iter().fold(image, |rest, it| rest.strip_prefix(it).unwrap_or(rest));
        let (name, tag) = image.split_once(':').unwrap_or((image, ""));
        let (_, engine, versions) = IMAGES.into_iter().find(|(known, ..)| *known == name)?;
        // The tags of pgvector look like 0.8.0-pg17.
        let tag = tag.split_once("pg").map_or(tag, |(_, version)| version);
        let version = tag.split(['.', '-']).next().and_then(|major| major.parse().ok());
        let requested_version = version.filter(|_| name == "postgres");
        Some(Self { engine, service, versions, version, requested_version })
    }

    pub(super) fn login(&self) -> Login<'a> {
        let get = |names: &[&str]| {
            let mut values = names.iter().filter_map(|name| self.service.environment.get(*name));
            values.find(|value| !value.is_empty()).map(String::as_str)
        };
        let (user, password, database) = match self.engine.provider {
            "postgres" => {
                let user = get(&["POSTGRES_USER"]).or(Some("postgres"));
                (user, get(&["POSTGRES_PASSWORD"]), get(&["POSTGRES_DB"]).or(user))
            }
            "mysql" => (
                get(&["MARIADB_USER", "MYSQL_USER"]),
                get(&["MARIADB_PASSWORD", "MYSQL_PASSWORD"]),
                get(&["MARIADB_DATABASE", "MYSQL_DATABASE"]),
            ),
            "mongodb" => (
                get(&["MONGO_INITDB_ROOT_USERNAME"]),
                get(&["MONGO_INITDB_ROOT_PASSWORD"]),
                get(&["MONGO_INITDB_DATABASE"]),
            ),
            _ => {
                let arguments = self.service.command.iter().flatten().map(String::as_str);
                (None, arguments.skip_while(|it| *it != REQUIRE_PASSWORD).nth(1), None)
            }
        };
        let [user, password, database] = [user, password, database].map(Option::unwrap_or_default);
        Login { user, password, database }
    }

    /// Returns why the service's own settings cannot be kept.
    pub(super) fn check(&self, planned: &crate::Service) -> Result<(), String> {
        let (Self { engine, service, versions, .. }, password) = (self, self.login().password);
        if let Some(version) = self.version.filter(|version| !versions.contains(version)) {
            let (first, last) = (versions.start(), versions.end());
            return Err(format!("it has version {version}, not {first} to {last}"));
        }
        let is_harmless = |word: &str| {
            word.is_empty()
                || word.starts_with(|c: char| c.is_ascii_digit())
                || engine.harmless.contains(&word)
        };
        let mut arguments = service.command.iter().flatten().filter(|it| *it != password);
        if service.entrypoint.is_some() || !arguments.all(|it| it.split('=').all(is_harmless)) {
            return Err("it has its own command or server settings".to_owned());
        }
        let is_data = |path: &&String| {
            engine.data.iter().any(|data| path.starts_with(data))
                || service.environment.get("PGDATA").is_some_and(|data| data.starts_with(*path))
        };
        let other_mounts = planned.mounts.keys().filter(|path| !is_data(path));
        let files = planned.files.iter().filter(|(_, it)| !it.is_directory).map(|(path, _)| path);
        if let Some(path) = files.chain(other_mounts).next() {
            return Err(format!("it mounts {path}"));
        }
        let is_setting = |name: &&String| {
            let is_own = engine.words.iter().any(|word| name.starts_with(word));
            is_own && ["_FILE", "_ARGS", "_FLAGS"].iter().any(|suffix| name.ends_with(suffix))
        };
        let settings = service.environment.iter().filter(|(_, it)| *it != "--data-checksums");
        if let Some(name) = settings.map(|(name, _)| name).find(is_setting) {
            return Err(format!("it sets {name}"));
        }
        if planned.replicas != 1 || !planned.routes.is_empty() {
            return Err("it has a route, or not exactly one replica".to_owned());
        }
        Ok(())
    }
}
