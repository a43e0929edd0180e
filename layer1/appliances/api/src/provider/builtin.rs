//! The descriptions of the platform's providers that run beside a team's server. The controller serves these itself,
//! so that no provider has to run, and none that a tenant controls chooses a console's command.

use super::{Description, TunnelClient};

const MONGODB_NOTICE: &str = "MongoDB 8.0 is licensed under the SSPL: if you offer it to third parties as a service, you must publish that service's source (https://www.mongodb.com/legal/licensing/server-side-public-license).";

impl Description {
    /// The description of the provider `postgres`, `mysql` or `mongodb`.
    pub fn builtin(provider: &str) -> Option<Self> {
        match provider {
            "postgres" => Some(Self::postgres()),
            "mysql" => Some(Self::mysql()),
            "mongodb" => Some(Self::mongodb()),
            _ => None,
        }
    }

    pub fn postgres() -> Self {
        Self {
            engine: "PostgreSQL".to_owned(),
            url_variable: "DATABASE_URL".to_owned(),
            password_variable: "PGPASSWORD".to_owned(),
            console: vec!["psql".to_owned()],
            dumps: true,
            tunnel: Some(TunnelClient::new(
                "postgres://{PGUSER}:{PGPASSWORD}@127.0.0.1:{port}/{PGDATABASE}?sslmode=require",
                "psql '{url}'",
            )),
            ..Self::default()
        }
    }

    pub fn mysql() -> Self {
        Self {
            engine: "MariaDB".to_owned(),
            url_variable: "MYSQL_URL".to_owned(),
            password_variable: "MYSQL_PWD".to_owned(),
            console: ["/bin/flynn-core", "mysql", "console"].map(str::to_owned).into(),
            dumps: true,
            // MariaDB's client accepts no URL.
            tunnel: Some(TunnelClient::new(
                "mysql://{MYSQL_USER}:{MYSQL_PWD}@127.0.0.1:{port}/{MYSQL_DATABASE}",
                "MYSQL_PWD={MYSQL_PWD} mariadb --ssl --skip-ssl-verify-server-cert -h 127.0.0.1 -P {port} \
                 -u {MYSQL_USER} {MYSQL_DATABASE}",
            )),
            ..Self::default()
        }
    }

    pub fn mongodb() -> Self {
        Self {
            engine: "MongoDB".to_owned(),
            url_variable: "MONGO_URL".to_owned(),
            password_variable: "MONGO_PWD".to_owned(),
            console: ["/bin/flynn-core", "mongodb", "console"].map(str::to_owned).into(),
            dumps: true,
            notice: Some(MONGODB_NOTICE.to_owned()),
            // Drivers would otherwise connect to the members' addresses inside the cluster.
            tunnel: Some(TunnelClient::new(
                "mongodb://{MONGO_USER}:{MONGO_PWD}@127.0.0.1:{port}/{MONGO_DATABASE}?directConnection=true&tls=false",
                "mongosh '{url}'",
            )),
        }
    }
}
