//! The controller's registration in discoverd.

use std::sync::Arc;

use axum::routing::put;
use axum::{Json, Router};
use discoverd_api::{Client, Instance, Servers};
use kit_tasks::Tasks;
use parking_lot::Mutex;

use crate::support::{DEADLINE, Server, serve};

#[tokio::test]
async fn the_registration_has_no_key() {
    let tasks = Tasks::root("test");
    let registered = Arc::new(Mutex::new(None));
    let received = Arc::clone(&registered);
    let register = async move |Json(instance): Json<Instance>| *received.lock() = Some(instance);
    let discoverd = Router::new().route("/services/controller/instances/{id}", put(register));
    let servers = Servers::parse(&serve(&tasks, discoverd).await.to_string());

    let server = Server::start_with(|config| {
        config.discoverd = Some(Client::new(&servers).unwrap());
        config.advertise = Some(config.listen);
    })
    .await;
    fixture::eventually("the controller registers", async || registered.lock().is_some()).await;

    let instance = registered.lock().take().unwrap();
    assert!(!instance.meta.contains_key("AUTH_KEY"), "{instance:?}");
    assert!(instance.meta.values().all(|value| value != fixture::KEY), "{instance:?}");
    server.stop().await;
    tasks.shutdown(DEADLINE).await;
}
