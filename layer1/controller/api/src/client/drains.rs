//! Log drains, log sinks and allowed private networks.

use http::Method;
use kit_http::{ClientError, Request};

use super::path::with_query;
use super::{Client, path};
use crate::{Drain, EgressNetwork, NewDrain, Sink};

type Result<T> = std::result::Result<T, ClientError>;

const NETWORKS: &str = "/egress/networks";

fn drains_path(app: Option<&str>) -> String {
    app.map_or_else(|| path(&["drains"]), |app| path(&["apps", app, "drains"]))
}

impl Client {
    /// The drains of one app. Without `app`, this and the next methods are about the drains of all apps.
    pub async fn drains(&self, app: Option<&str>) -> Result<Vec<Drain>> {
        self.http.get_json(&drains_path(app)).await
    }

    pub async fn create_drain(&self, app: Option<&str>, drain: &NewDrain) -> Result<Drain> {
        self.http.post_json(&drains_path(app), drain).await
    }

    pub async fn delete_drain(&self, app: Option<&str>, id: &str) -> Result<Drain> {
        self.http.call(Request::new(Method::DELETE, &(drains_path(app) + &path(&[id])))).await
    }

    /// The drains of the cluster and of every app.
    pub async fn all_drains(&self) -> Result<Vec<Drain>> {
        self.http.get_json("/drains?with_apps=true").await
    }

    pub async fn sinks(&self) -> Result<Vec<Sink>> {
        self.http.get_json("/sinks").await
    }

    pub async fn create_sink(&self, sink: &Sink) -> Result<Sink> {
        self.http.post_json("/sinks", sink).await
    }

    pub async fn delete_sink(&self, id: &str) -> Result<Sink> {
        self.http.call(Request::new(Method::DELETE, &path(&["sinks", id]))).await
    }

    pub async fn egress_networks(&self) -> Result<Vec<EgressNetwork>> {
        self.http.get_json(NETWORKS).await
    }

    pub async fn allow_egress_network(&self, network: &str) -> Result<EgressNetwork> {
        self.http.post_json(NETWORKS, &EgressNetwork { network: network.to_owned() }).await
    }

    pub async fn remove_egress_network(&self, network: &str) -> Result<()> {
        self.http.delete(&with_query(NETWORKS, &[("network", network.to_owned())])).await
    }
}
