//! The lock and the stream of a move, as steps of other tests.

use appliance_api::provider::{CopyMode, LoginRequest, MoveStep, Provisioned, RemovedResource};
use appliance_mongodb::wire::{self, Connection, code};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kit_http::encode_component;
use serde_json::{Value, json};

use crate::reader::reader;
use crate::support::{App, Provider, TIMEOUT, admin_login, login, until};

async fn export(provider: &Provider, resource: &Provisioned) -> Vec<u8> {
    let export = provider.client.export(resource, CopyMode::Rehearsal).await.unwrap();
    export.into_data().try_collect::<Vec<_>>().await.unwrap().concat()
}

/// Returns the warnings, or the error's message.
async fn import(
    provider: &Provider,
    target: &Provisioned,
    mode: CopyMode,
    stream: Vec<u8>,
) -> Result<Vec<String>, String> {
    let import = provider.client.import(target, mode, |it| it.body(stream)).await.unwrap();
    import.finish(|_| {}).await.map_err(|error| error.api().unwrap().message.clone())
}

async fn until_running(admin: &mut Connection, filter: &Value, is_running: bool) {
    until("the operation has started or stopped", async || {
        let found = admin.admin(filter.clone()).await.unwrap();
        (found["inprog"].get(0).is_some() == is_running).then_some(()).ok_or(found)
    })
    .await;
}

pub(crate) async fn streams_are_checked_and_can_be_abandoned(provider: &Provider) {
    let source = provider.create().await;
    let mut app = provider.connect(&source).await.unwrap();
    let index = json!({"name": "a", "key": {"a": 1}, "sparse": true});
    app.run(json!({"insert": "items", "documents": [{"a": 1}, {"a": 1}]})).await.unwrap();
    app.run(json!({"createIndexes": "items", "indexes": [index]})).await.unwrap();
    let stream = export(provider, &source).await;
    let refused = import(provider, &source, CopyMode::Locked, stream.clone()).await.unwrap_err();
    assert!(refused.contains("not empty"), "{refused}");
    // The last length is that of a stream that ends between two blocks.
    let last_block = stream.windows(4).rposition(|it| it == b"\x02db\0").unwrap() - 4;
    for length in [stream.len() - 1, last_block] {
        let start = stream[..length].to_vec();
        let refused = import(provider, &provider.create().await, CopyMode::Locked, start).await;
        assert_eq!(refused.unwrap_err(), "the MongoDB archive is truncated");
    }

    // The target gets the read-only login before the stream.
    let target = provider.create().await;
    let read_only = reader(provider, &target, LoginRequest::AddReadOnly).await.unwrap();
    import(provider, &target, CopyMode::Locked, stream.clone()).await.unwrap();
    assert_eq!(provider.connect(&read_only).await.unwrap().documents("items").await.len(), 2);

    // The app has removed a duplicate and created a unique index, just after the snapshot.
    let mut raced = stream.clone();
    let at = raced.windows(6).position(|it| it == b"sparse").unwrap();
    raced[at..at + 6].copy_from_slice(b"unique");
    for (mode, count) in [(CopyMode::Rehearsal, 0), (CopyMode::Locked, 1)] {
        let warnings = import(provider, &provider.create().await, mode, raced.clone()).await;
        assert_eq!(warnings.as_ref().map(Vec::len), Ok(count), "{warnings:?}");
    }

    // An open transaction holds up the index build. It begins while the end of the stream is withheld.
    let target = provider.create().await;
    let (end, ended) = tokio::sync::oneshot::channel();
    let (start, last) = stream.split_at(stream.len() - 1);
    let last = Bytes::copy_from_slice(last);
    let parts = stream::iter([Ok(Bytes::copy_from_slice(start))]);
    let parts = parts.chain(stream::once(ended));
    let import = provider.client.import(&target, CopyMode::Locked, |it| it.body_stream(parts));
    let import = import.await.unwrap();
    let name = login(&target).database;
    let mut admin = provider.admin().await;
    until("the collection exists", async || {
        admin.run(&name, json!({"listIndexes": "items"})).await
    })
    .await;
    let mut blocker = provider.admin().await;
    let session = blocker.admin(json!({"startSession": 1})).await.unwrap()["id"].clone();
    let insert = json!({
        "insert": "items", "documents": [{}], "lsid": session, "txnNumber": {"$numberLong": "1"},
        "startTransaction": true, "autocommit": false,
    });
    blocker.run(&name, insert).await.unwrap();
    end.send(last).unwrap();
    let build = json!({"currentOp": 1, "command.createIndexes": "items", "command.$db": name});
    until_running(&mut admin, &build, true).await;
    drop(import);
    until_running(&mut admin, &build, false).await;
    // This fails if the build has only finished because the transaction has timed out.
    let commit = json!({
        "commitTransaction": 1, "lsid": session, "txnNumber": {"$numberLong": "1"}, "autocommit": false,
    });
    blocker.admin(commit).await.unwrap();
    let path = format!("/databases?id={}&now=true", encode_component(&target.id));
    provider.http.delete(&path).await.unwrap();
    let left = admin.query(&name, json!({"listCollections": 1})).await.unwrap();
    assert!(left.is_empty(), "{left:?}");
}

/// An export that is not read stays in the collection `b`, which is larger than all buffers.
pub(crate) async fn a_rehearsal_lets_the_app_change_everything(provider: &Provider) {
    let source = provider.create().await;
    let mut app = provider.connect(&source).await.unwrap();
    for name in ["a", "c", "d", "e"] {
        app.insert(name, json!({"_id": 1})).await.unwrap();
    }
    let large = json!({"data": "x".repeat(1 << 20)});
    for _ in 0..16 {
        app.insert("b", large.clone()).await.unwrap();
    }
    let export = provider.client.export(&source, CopyMode::Rehearsal).await.unwrap();
    let mut data = Box::pin(export.into_data());
    let first = data.next().await.unwrap();
    for command in [
        json!({"insert": "e", "documents": [{"_id": 2}]}),
        json!({"createIndexes": "b", "indexes": [{"name": "n", "key": {"n": 1}}]}),
        json!({"drop": "b"}),
        json!({"drop": "c"}),
        json!({"aggregate": "a", "pipeline": [{"$out": "d"}], "cursor": {}}),
    ] {
        app.run(command).await.unwrap();
    }
    let target = provider.create().await;
    let data = stream::iter([first]).chain(data);
    let import = provider.client.import(&target, CopyMode::Rehearsal, |it| it.body_stream(data));
    assert_eq!(import.await.unwrap().finish(|_| {}).await.unwrap(), [""; 0]);
    assert_eq!(provider.connect(&target).await.unwrap().documents("e").await.len(), 1);
    for resource in [source, target] {
        let path = format!("/databases?id={}&now=true", encode_component(&resource.id));
        provider.http.delete(&path).await.unwrap();
    }
}

/// `secondary` is the address of another member.
pub(crate) async fn a_lock_applies_to_all_members_and_can_be_undone(
    provider: &Provider,
    secondary: &str,
) {
    let step = async |on: &Provisioned, step: MoveStep| {
        provider.client.move_step(on, &step).await.unwrap()
    };
    let app = provider.create().await;
    let read_only = reader(provider, &app, LoginRequest::AddReadOnly).await.unwrap();
    provider.connect(&app).await.unwrap().insert("items", json!({"_id": 1})).await.unwrap();
    let find = json!({"find": "items", "$readPreference": {"mode": "nearest"}});
    let open = async |address: &str, resource: &Provisioned| {
        let login = login(resource);
        until("the member has the document", async || {
            let connection = Connection::open(address, &login).await.map_err(Some)?;
            let mut session = App { connection, database: login.database.clone() };
            let found = session.run(find.clone()).await.map_err(Some)?;
            found["cursor"]["firstBatch"].get(0).map(|_| session).ok_or(None::<wire::Error>)
        })
        .await
    };
    let mut sessions = Vec::new();
    for address in [&provider.seed, secondary] {
        sessions.extend([open(address, &app).await, open(address, &read_only).await]);
    }
    let mut busy = open(secondary, &read_only).await;
    busy.connection.timeout = TIMEOUT;
    let mut slow = find.clone();
    slow["filter"] = json!({"$where": "sleep(600000)"});
    slow["comment"] = json!("slow");
    let mut admin = Connection::open(secondary, &admin_login()).await.unwrap();
    let (interrupted, _) = tokio::join!(busy.run(slow), async {
        until_running(&mut admin, &json!({"currentOp": 1, "command.comment": "slow"}), true).await;
        step(&app, MoveStep::Lock).await
    });
    assert!(interrupted.unwrap_err().code().is_some(), "the secondary ends the query");
    for session in &mut sessions {
        until("the member refuses the connection", async || {
            let error = session.run(find.clone()).await.err();
            error.filter(|error| error.code() == Some(code::UNAUTHORIZED)).ok_or("it can read")
        })
        .await;
    }

    // After a canceled move, the same connections work again.
    step(&app, MoveStep::Unlock).await;
    for session in &mut sessions[..2] {
        session.run(find.clone()).await.unwrap();
    }
    for session in &mut sessions[2..] {
        until("the secondary accepts it", async || session.run(find.clone()).await).await;
    }

    // The calls of `move --undo`. The old copy was removed while it was locked, and gets the app's password last.
    let current = step(&app, MoveStep::Lock).await;
    provider.http.delete(&format!("/databases?id={}", encode_component(&app.id))).await.unwrap();
    let kept: Vec<RemovedResource> = provider.http.get_json("/databases/removed").await.unwrap();
    assert!(kept.iter().any(|it| it.id == app.id), "{kept:?}");
    let _: Provisioned =
        provider.http.post_json("/databases", &json!({"restore": app.id})).await.unwrap();
    let mut staged = app.clone();
    staged.env.insert("MONGO_PWD".to_owned(), "0123456789abcdef".repeat(2));
    assert!(!step(&staged, MoveStep::Inspect).await.has_read_only_login);
    step(&staged, MoveStep::Unlock).await;
    provider.client.restore_read_only_login(&staged, current.read_only_salt).await.unwrap();
    assert!(provider.connect(&app).await.is_err() && provider.connect(&read_only).await.is_err());
    step(&app, MoveStep::Unlock).await;
    provider.connect(&app).await.unwrap().insert("items", json!({"_id": 2})).await.unwrap();
    assert_eq!(provider.connect(&read_only).await.unwrap().documents("items").await.len(), 2);
}
