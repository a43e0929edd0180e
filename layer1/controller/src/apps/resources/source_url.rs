//! The URL of a PostgreSQL database outside the cluster.
//!
//! It is never given to libpq, whose options can name other hosts and local files. The provider gets its parts, and the
//! one address that has passed the egress filter.

use std::net::{IpAddr, Ipv4Addr};

use appliance_api::provider::Source;
use kit_egress::{Egress, Url};
use percent_encoding::percent_decode_str;

use crate::apps::egress;
use crate::error::{Error, Result};
use crate::state::Controller;

const DEFAULT_PORT: u16 = 5432;

pub(crate) struct SourceUrl {
    /// Its host and port alone.
    server: Url,
    /// Its address is not known yet.
    source: Source,
}

impl SourceUrl {
    /// No error quotes the URL, because a password with special characters can end up in any part.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let refused = |error| egress::refusal("from", &error);
        let url: Url = text.parse().map_err(refused)?;
        let path = url.path_and_query();
        if path.as_str().contains('@') {
            return Err(invalid("write '/', '?' and '@' in the password as %2F, %3F and %40"));
        }
        let (user, password) = url.credentials().unwrap_or_default();
        let database = percent_decode_str(&path.path()[1..]).decode_utf8().unwrap_or_default();
        if !["postgres", "postgresql"].contains(&url.scheme())
            || user.is_empty()
            || database.is_empty()
            || database.contains(char::is_control)
        {
            return Err(invalid("expected postgres://USER:PASSWORD@HOST[:PORT]/DATABASE"));
        }
        let mut ssl_mode = "require";
        let mut channel_binding = "prefer";
        let mut has_roots = false;
        for option in path.query().unwrap_or_default().split('&').filter(|it| !it.is_empty()) {
            match option.split_once('=').unwrap_or_default() {
                ("sslmode", mode @ ("disable" | "prefer" | "require" | "verify-full")) => {
                    ssl_mode = mode;
                }
                ("channel_binding", mode @ ("disable" | "prefer" | "require")) => {
                    channel_binding = mode;
                }
                ("sslrootcert", "system") => has_roots = true,
                _ => {
                    return Err(invalid(
                        "remove all options but sslmode (disable, prefer, require or verify-full), channel_binding \
                         and sslrootcert=system",
                    ));
                }
            }
        }
        // The default of other schemes is 80.
        let has_port = text.split('/').nth(2).is_some_and(|it| it.ends_with(":80"));
        let port = if url.port() != 80 || has_port { url.port() } else { DEFAULT_PORT };
        let host = url.host();
        let server = match host.contains(':') {
            true => format!("postgres://[{host}]:{port}"),
            false => format!("postgres://{host}:{port}"),
        };
        let source = Source {
            host: host.to_owned(),
            address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            port,
            user: user.to_owned(),
            password: password.to_owned(),
            database: database.into_owned(),
            ssl_mode: if has_roots { "verify-full" } else { ssl_mode }.to_owned(),
            channel_binding: channel_binding.to_owned(),
            accepted_server: None,
        };
        Ok(Self { server: server.parse().map_err(refused)?, source })
    }

    /// The URL without its credentials and options.
    pub(crate) fn redacted(&self) -> String {
        format!("{}/{}", self.server.expose(), self.source.database)
    }

    /// Finds an address of the server that is permitted and accepts connections.
    pub(crate) async fn resolve(self, controller: &Controller) -> Result<Source> {
        let policy = egress::policy(&controller.client().await?, controller.hosts()).await?;
        let failed = |cause| Error::invalid(format!("cannot reach the source database: {cause}"));
        let probe = Egress::new(policy).connect(&self.server).await;
        let address = probe.map_err(|error| failed(error.to_string()))?.peer_addr();
        let address = address.map_err(|error| failed(error.to_string()))?.ip();
        Ok(Source { address, ..self.source })
    }
}

fn invalid(advice: &str) -> Error {
    Error::field("from", format!("is not a valid PostgreSQL URL: {advice}"))
}
