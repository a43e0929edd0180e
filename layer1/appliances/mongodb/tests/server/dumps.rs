//! Dumps and restores, as steps of the provider's test.

use std::path::Path;

use appliance_api::provider::Provisioned;
use appliance_api::transfer::{Event, REASON_INCOMPLETE};
use appliance_mongodb::extjson::{self, text};
use appliance_mongodb::wire::code;
use futures_util::TryStreamExt as _;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::{App, Cluster, Member, PASSWORD, Provider, cached, until};

pub(crate) async fn dump(provider: &Provider, resource: &Provisioned) -> Vec<u8> {
    let parts: Vec<_> =
        provider.client.dump(resource).await.unwrap().into_data().try_collect().await.unwrap();
    parts.concat()
}

/// Returns the warnings, or the error's message.
pub(crate) async fn restore(
    provider: &Provider,
    resource: &Provisioned,
    dump: Vec<u8>,
) -> Result<Vec<String>, String> {
    let transfer = provider.client.restore(resource, |request| request.body(dump)).await.unwrap();
    transfer.finish(|_| {}).await.map_err(|error| error.api().unwrap().message.clone())
}

/// Everything that an app can see in its database.
async fn contents(app: &mut App) -> Vec<Value> {
    let mut collections = app.query(json!({"listCollections": 1})).await;
    collections
        .retain(|one| !text(&one["name"]).starts_with("system.") || one["name"] == "system.js");
    collections.sort_by_key(|one| one["name"].to_string());
    for collection in &mut collections {
        let name = text(&collection["name"]).to_owned();
        collection["info"] = Value::Null;
        collection["documents"] = app.documents(&name).await.into();
        if collection["type"] != "view" {
            let mut indexes = app.query(json!({"listIndexes": name})).await;
            indexes.sort_by_key(|index| index["name"].to_string());
            collection["indexes"] = indexes.into();
        }
    }
    collections
}

async fn fill(app: &mut App) {
    let validator =
        json!({"price": {"$gte": {"$numberDecimal": "150E-2"}}, "at": {"$ne": {"$date": 5}}});
    let many: Vec<_> = (0..300).map(|n| json!({"_id": n, "price": 2, "n": n})).collect();
    for command in [
        json!({"create": "items", "validator": validator, "collation": {"locale": "de"}}),
        json!({"insert": "items", "documents": many}),
        json!({"insert": "items", "documents": [{"_id": "invalid", "ts": 0}], "bypassDocumentValidation": true}),
        json!({"createIndexes": "items", "indexes": [
            {"name": "n", "key": {"n": -1, "price": 1}, "unique": true, "collation": {"locale": "simple"}},
        ]}),
        json!({"create": "empty.capped", "capped": true, "size": 4096}),
        json!({"create": "clustered", "clusteredIndex": {"key": {"_id": 1}, "unique": true}}),
        json!({"create": "cheap", "viewOn": "clustered", "pipeline": [{"$match": {"n": {"$lt": 3}}}]}),
        json!({"insert": "clustered", "documents": [{"n": 1}, {"n": 5}]}),
        json!({"create": "series", "timeseries": {"timeField": "at", "metaField": "of"}}),
        json!({"insert": "series", "documents": [{"at": {"$date": 1000}, "of": "a", "value": 1.5}]}),
    ] {
        app.run(command).await.unwrap();
    }
}

pub(crate) async fn archives_are_compatible_with_the_tools(provider: &Provider, directory: &Path) {
    let (source, target) = (provider.create().await, provider.create().await);
    let (mut from, mut to) =
        (provider.connect(&source).await.unwrap(), provider.connect(&target).await.unwrap());
    fill(&mut from).await;
    let expected = contents(&mut from).await;
    let file = directory.join("archive");
    let archive = format!("--archive={}", file.display());
    // The tools need an administrator for time series.
    let url = format!("mongodb://flynn:{PASSWORD}@{}/?authSource=admin", provider.seed);
    let tool = async |name: &str, arguments: &[&str]| {
        let mut command = Command::new(cached(&format!("bin/{name}")));
        command.arg(format!("--uri={url}")).args(arguments);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };

    // Old collections are replaced or dropped, whatever their kind.
    to.insert("old", json!({})).await.unwrap();
    to.insert("cheap", json!({})).await.unwrap();
    to.run(json!({"create": "items", "viewOn": "old"})).await.unwrap();
    tool("mongodump", &[&archive, "--gzip", "--db", &from.database]).await;
    assert_eq!(restore(provider, &target, std::fs::read(&file).unwrap()).await, Ok(Vec::new()));
    assert_eq!(contents(&mut to).await, expected);

    std::fs::write(&file, dump(provider, &source).await).unwrap();
    let renamed = format!("--nsTo={}.*", to.database);
    to.run(json!({"dropDatabase": 1})).await.unwrap();
    tool("mongorestore", &[&archive, "--nsFrom=app.*", &renamed, "--bypassDocumentValidation"])
        .await;
    assert_eq!(contents(&mut to).await, expected);

    from.insert("system.js", json!({"_id": "f", "value": {"$code": "function() {}"}}))
        .await
        .unwrap();
    provider.client.copy(&target, &source).await.unwrap().finish(|_| {}).await.unwrap();
    assert_eq!(contents(&mut to).await, contents(&mut from).await);

    // The names of their files are escaped or shortened.
    for name in ["a/b %2F+é.bson", "oplog", "prelude", &"ü".repeat(100)] {
        from.insert(name, json!({"_id": 1})).await.unwrap();
    }
    for (option, out) in [("--quiet", "plain"), ("--gzip", "gzip")] {
        let out = directory.join(out);
        tool("mongodump", &[option, "--db", &from.database, "--out", out.to_str().unwrap()]).await;
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_dir_all(".", out).unwrap();
        to.run(json!({"dropDatabase": 1})).await.unwrap();
        assert_eq!(restore(provider, &target, tar.into_inner().unwrap()).await, Ok(Vec::new()));
        assert_eq!(contents(&mut to).await, contents(&mut from).await, "{option}");
    }
}

fn pack(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, name, *content).unwrap();
    }
    tar.into_inner().unwrap()
}

/// An archive of empty collections, each with its database and metadata.
fn archive(version: &str, collections: &[(&str, &str, Value)]) -> Vec<u8> {
    let mut bytes = vec![0x6d, 0xe2, 0x99, 0x81];
    bytes.extend(extjson::encode(&json!({"version": "0.1", "server_version": version})).unwrap());
    for (database, name, metadata) in collections {
        let entry = json!({"db": database, "collection": name, "metadata": metadata.to_string()});
        bytes.extend(extjson::encode(&entry).unwrap());
    }
    bytes.extend([0xff; 4]);
    for (database, name, _) in collections {
        bytes.extend(
            extjson::encode(&json!({"db": database, "collection": name, "EOF": true, "CRC": 0}))
                .unwrap(),
        );
        bytes.extend([0xff; 4]);
    }
    bytes
}

pub(crate) async fn bad_archives_change_nothing(provider: &Provider) {
    let resource = provider.create().await;
    let mut app = provider.connect(&resource).await.unwrap();
    let empty = dump(provider, &resource).await;
    restore(provider, &resource, empty.clone()).await.unwrap();
    provider
        .client
        .copy(&provider.create().await, &resource)
        .await
        .unwrap()
        .finish(|_| {})
        .await
        .unwrap();
    app.insert("items", json!({"_id": "old"})).await.unwrap();
    let good = dump(provider, &resource).await;
    app.insert("items", json!({"_id": "new"})).await.unwrap();
    let before = contents(&mut app).await;
    let (users, plain) = (("admin", "system.users", json!({})), json!({}));
    let (bad_option, no_bson) = (json!({"options": {"x": 1}}), json!({"options": {"x\0": 1}}));
    for (input, message) in [
        (b"PGDMP\x01\x0e".to_vec(), "the file is not a MongoDB archive"),
        (good[..good.len() - 30].to_vec(), "the MongoDB archive is truncated"),
        (
            archive("8.2.1", &[("a", "items", bad_option.clone())]),
            "cannot restore the collection \"items\"",
        ),
        (pack(&[("a/x.bson", b"\x09\0\0\0\0")]), "the file \"x.bson\" is truncated or damaged"),
        (pack(&[("a/x.metadata.json", b"{}")]), "the dump is incomplete"),
        (
            pack(&[("a/x.metadata.json", b"{}"), ("a/x.bson.gz", b"")]),
            "the file \"x.bson.gz\" is truncated",
        ),
        (
            pack(&[("a/x.bson", b""), ("a/x.bson.gz", b"")]),
            "the dump has \"x.bson\" with and without",
        ),
        (
            pack(&[("1/a/x.bson", b""), ("2/a/y.bson", b"")]),
            "the dump has the database \"a\" twice",
        ),
        (pack(&[("a/x.bson", b""), ("b/x.bson", b"")]), "the archive has several databases (a, b)"),
        (empty, "the dump has no data, so it would erase"),
        (archive("8.0.1", &[]), "the archive has no collections"),
        (archive("8.0.1", std::slice::from_ref(&users)), "the archive has no collections"),
        (
            archive("8.0.1", &[("a", "x", plain.clone()), ("b", "x", plain)]),
            "the archive has several databases (a, b)",
        ),
        (
            archive("8.0.1", &[("a", "items", bad_option)]),
            "cannot restore the collection \"items\"",
        ),
        (archive("8.0.1", &[("a", "items", no_bson)]), "cannot restore the collection \"items\""),
    ] {
        let error = restore(provider, &resource, input).await.unwrap_err();
        assert!(error.starts_with(message), "{error}");
        assert_eq!(contents(&mut app).await, before, "{message}");
    }

    let index = json!({"v": 1, "key": {"a": 1.0}, "name": "a_1", "ns": "a.b", "background": true});
    let old = archive(
        "3.6.23",
        &[users, ("a", "b", json!({"options": {"flags": 1}, "indexes": [index]}))],
    );
    let warnings = restore(provider, &resource, old).await.unwrap();
    assert_eq!(warnings, ["the users were not restored: a resource has its own login"]);
    assert_eq!(app.query(json!({"listIndexes": "b"})).await.len(), 2);

    restore(provider, &resource, archive("8.2.1", &[("a", "b", json!({}))])).await.unwrap();
    let server = pack(&[
        ("dump/prelude.json", b"{}"),
        ("dump/oplog.bson", b""),
        ("dump/shop/empty.metadata.json", b"{}"),
        ("dump/shop/empty.bson", b""),
        ("dump/admin/system.version.bson", b""),
        ("dump/shop/a%2Fb.bson", b"\x05\0\0\0\0"),
    ]);
    assert_eq!(restore(provider, &resource, server).await.unwrap().len(), 2);
    assert_eq!(app.documents("a/b").await.len(), 1);
    let unmarked = pack(&[("a/x.metadata.json", b"{}"), ("a/x.bson", b"")]);
    let warnings = restore(provider, &resource, unmarked).await.unwrap();
    let is_told = |text: &str| text.contains("no prelude.json") && text.contains("1 of 1");
    assert!(matches!(&warnings[..], [one] if is_told(one)), "{warnings:?}");

    let cycle =
        archive("8.0.1", &[("a", "v", json!({"options": {"viewOn": "v", "pipeline": []}}))]);
    let warnings = restore(provider, &resource, cycle).await.unwrap();
    assert!(matches!(&warnings[..], [one] if one.contains("view \"v\" was not")), "{warnings:?}");
    app.insert("items", json!({})).await.unwrap();
}

pub(crate) async fn one_bad_object_is_a_warning(provider: &Provider) {
    let resource = provider.create().await;
    let mut app = provider.connect(&resource).await.unwrap();
    let indexes = json!([{"name": "x", "key": {"a": "unknown"}}, {"name": "y", "key": {"a": 1}}]);
    let view = |stage: Value| json!({"options": {"viewOn": "items", "pipeline": [stage]}});
    // Earlier versions wrote this literal without marking it.
    let unmarked = json!({"$project": {"a": {"$literal": {"$numberLong": "x"}}}});
    let objects = [
        ("a", "items", json!({"options": {"validator": {"$unknown": 1}}, "indexes": indexes})),
        ("a", "broken", view(json!({"$unknown": 1}))),
        ("a", "literal", view(unmarked)),
    ];
    let warnings = restore(provider, &resource, archive("8.0.1", &objects)).await.unwrap();
    let objects: Vec<_> =
        warnings.iter().filter_map(|it| it.split_once(" was not restored: ")).collect();
    assert_eq!(
        objects.iter().map(|(object, _)| *object).collect::<Vec<_>>(),
        ["the validator of \"items\"", "the view \"broken\"", "the index \"x\" of \"items\""]
    );
    let restored = contents(&mut app).await;
    assert_eq!(
        restored.iter().map(|it| text(&it["name"])).collect::<Vec<_>>(),
        ["items", "literal"]
    );
    assert_eq!(restored[0]["indexes"][1]["name"], "y");

    // A capped collection keeps its documents until the first insert after it was made smaller.
    for command in [
        json!({"create": "capped", "capped": true, "size": 4096}),
        json!({"insert": "capped", "documents": [{}, {}, {}]}),
        json!({"collMod": "capped", "cappedMax": 1}),
    ] {
        app.run(command).await.unwrap();
    }
    let warnings = restore(provider, &resource, dump(provider, &resource).await).await.unwrap();
    assert_eq!(
        warnings,
        ["the capped collection \"capped\" has space for only 1 of its 3 documents"]
    );
}

pub(crate) async fn an_incomplete_restore_is_refused(provider: &Provider) {
    let resource = provider.create().await;
    let mut app = provider.connect(&resource).await.unwrap();
    app.insert("items", json!({"_id": "old"})).await.unwrap();
    let before = contents(&mut app).await;
    let strict = provider.client.clone().requiring_complete_restores();
    let restore = async |dump: Vec<u8>| {
        let transfer = strict.restore(&resource, |request| request.body(dump)).await.unwrap();
        transfer.finish(|_| {}).await
    };
    let with = |database: &str, name: &str, metadata: Value| {
        archive("8.0.1", &[("a", "items", json!({})), (database, name, metadata)])
    };
    let index = json!({"indexes": [{"name": "x", "key": {"a": "unknown"}}]});
    let validator = json!({"options": {"validator": {"$unknown": 1}}});
    let view = json!({"options": {"viewOn": "items", "pipeline": [{"$unknown": 1}]}});

    for (dump, omitted) in [
        (with("admin", "system.users", json!({})), "the users"),
        (with("admin", "system.roles", json!({})), "the roles"),
        (with("a", "$admin.system.users", json!({})), "the users"),
        (with("", "oplog", json!({})), "the oplog"),
        (pack(&[("dump/oplog.bson", b""), ("dump/a/items.bson", b"")]), "the oplog"),
        (with("admin", "orders", json!({})), "the collection \"orders\" of \"admin\""),
        (with("a", "b", index), "the index \"x\" of \"b\""),
        (with("a", "b", validator), "the validator of \"b\""),
        (with("a", "b", view), "the view \"b\""),
    ] {
        let refused = restore(dump).await.unwrap_err();
        assert_eq!(refused.api().unwrap().reason(), Some(REASON_INCOMPLETE), "{refused}");
        assert!(refused.to_string().contains(omitted), "{refused}");
        assert_eq!(contents(&mut app).await, before, "{omitted}");
    }

    // What only the dumped server needed is not an omission.
    restore(with("admin", "system.version", json!({}))).await.unwrap();
    assert!(app.documents("items").await.is_empty());
}

/// An administrator's transaction holds up the swap.
pub(crate) async fn the_app_cannot_write_during_the_swap(provider: &Provider) {
    let resource = provider.create().await;
    let (mut app, mut admin) = (provider.connect(&resource).await.unwrap(), provider.admin().await);
    app.insert("items", json!({"_id": "dumped"})).await.unwrap();
    let archive = dump(provider, &resource).await;
    let id = json!({"$binary": {"base64": "AAAAAAAAQACAAAAAAAAAAA==", "subType": "04"}});
    let in_transaction = |mut command: Value| {
        command["lsid"] = json!({"id": id});
        command["txnNumber"] = json!({"$numberLong": "1"});
        command["autocommit"] = json!(false);
        command
    };
    let begin =
        || in_transaction(json!({"insert": "items", "documents": [{}], "startTransaction": true}));
    app.run(begin()).await.unwrap();
    admin.run(&app.database, begin()).await.unwrap();

    let write = async {
        until("the swap waits", async || {
            let waiting = json!({"currentOp": 1, "command.renameCollection": {"$exists": true}});
            let found = admin.admin(waiting).await.unwrap();
            found["inprog"].get(0).map(drop).ok_or(())
        })
        .await;
        let refused = app.insert("other", json!({})).await.unwrap_err();
        assert_eq!(refused.code(), Some(code::UNAUTHORIZED));
        app.connection.admin(in_transaction(json!({"commitTransaction": 1}))).await.unwrap_err();
        admin.admin(in_transaction(json!({"abortTransaction": 1}))).await.unwrap();
    };
    let (restored, ()) = tokio::join!(restore(provider, &resource, archive), write);
    assert_eq!(restored, Ok(Vec::new()));
    app.insert("items", json!({"_id": "later"})).await.unwrap();
    assert_eq!(app.documents("items").await, [json!({"_id": "dumped"}), json!({"_id": "later"})]);
}

pub(crate) async fn a_dump_is_one_point_in_time(provider: &Provider) {
    let resource = provider.create().await;
    let mut app = provider.connect(&resource).await.unwrap();
    // More than the queues and sockets hold, so that the dump cannot finish before it is read.
    for n in 0..3 {
        for collection in ["a", "b"] {
            app.insert(
                collection,
                json!({"_id": n, "text": "x".repeat(5 << 20), "state": "early"}),
            )
            .await
            .unwrap();
        }
    }
    let mut transfer = provider.client.dump(&resource).await.unwrap();
    while !matches!(transfer.next_event().await.unwrap(), Event::Data(_)) {}
    for collection in ["a", "b"] {
        let update = json!({"q": {}, "u": {"$set": {"state": "later"}}, "multi": true});
        app.run(json!({"update": collection, "updates": [update]})).await.unwrap();
    }
    let rest: Vec<_> = transfer.into_data().try_collect().await.unwrap();
    let rest = String::from_utf8_lossy(&rest.concat()).into_owned();
    assert_eq!((rest.matches("early").count(), rest.matches("later").count()), (6, 0));
}

/// Leaves databases as a killed provider would: while it loads, when it has locked the app out, and after the commit.
pub(crate) async fn interrupted_restores_are_settled(
    cluster: &Cluster,
    member: &Member,
    provider: &Provider,
) {
    let committed =
        json!([{"name": "items", "options": {}}, {"name": "renamed", "options": {}}]).to_string();
    let restricted = json!({"restricted": "unavailable while a restore replaces its collections"});
    let mut apps = Vec::new();
    for (state, is_locked_out, collections, item) in [
        (json!({"loading": "token"}), true, 3, "old"),
        (json!({"swap": committed}), true, 2, "new"),
        (json!({"loading": "token"}), false, 3, "old"),
    ] {
        let resource = provider.create().await;
        let (mut app, mut admin) =
            (provider.connect(&resource).await.unwrap(), provider.admin().await);
        for (collection, id) in
            [("items", "old"), ("other", "old"), ("flynn_restore_items", "new"), ("renamed", "")]
        {
            app.insert(collection, json!({"_id": id})).await.unwrap();
        }
        let update = json!({"q": {"_id": app.database}, "u": {"$set": state}});
        admin.run("flynn", json!({"update": "resources", "updates": [update]})).await.unwrap();
        if is_locked_out {
            let user = &resource.env["MONGO_USER"];
            let lock = json!({"updateUser": user, "roles": [], "customData": restricted});
            admin.run(&app.database, lock).await.unwrap();
        }
        apps.push((app, is_locked_out, collections, item));
    }
    for (mut app, is_locked_out, collections, item) in apps {
        // A running provider finds the apps that are locked out. The other leftovers can wait for its maintenance.
        if !is_locked_out {
            cluster.add_provider(member).await;
        }
        until("the app can write", async || app.insert("items", json!({"_id": "written"})).await)
            .await;
        until("the restore is settled", async || {
            let listed = app.query(json!({"listCollections": 1, "nameOnly": true})).await;
            if listed.len() == collections { Ok(()) } else { Err(listed) }
        })
        .await;
        assert_eq!(app.documents("items").await, [json!({"_id": item}), json!({"_id": "written"})]);
    }
}
