//! Restores against one fake server that plays the controller and all providers.

use std::sync::{Arc, Mutex};

use appliance_api::provider::RESOURCE_ENV;
use appliance_api::transfer::{Event, encode};
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use kit_http::ApiError;
use kit_tasks::Tasks;
use serde_json::{Value, json};

use super::*;
use crate::options::Options;
use crate::record::Record;

/// The name of each resource, which is also its dump, with its provider.
const RESOURCES: [(&str, &str); 5] = [
    ("late", "slow"),
    ("good", "fast"),
    ("refused", "fast"),
    ("unsaved", "fast"),
    ("foreign", "external"),
];

#[derive(Default)]
struct Fake {
    is_slow_available: bool,
    /// Why the engine `slow` can never start.
    unavailable: Option<&'static str>,
    /// What the providers were asked to do, and whether with the real password.
    calls: Vec<String>,
}

type Shared = Arc<Mutex<Fake>>;

fn id(number: usize) -> String {
    format!("0f0e0d0c-1111-4222-8333-{number:012}")
}

fn note(fake: &Shared, verb: &str, resource: &Provisioned) {
    assert_eq!(resource.env["URL"], format!("db://{}@host", resource.env["PWD"]));
    let access = if resource.env["PWD"] == "real" { "open" } else { "locked" };
    fake.lock().unwrap().calls.push(format!("{verb} {} {access}", resource.id));
}

fn routes(base: &str, fake: Shared) -> Router {
    let app = |name: &str| json!({"name": name, "meta": {"flynn-system-app": "true", META_PROVIDER: format!("{base}/db/{name}")}});
    let (apps, base) = (json!([app("fast"), app("slow")]), base.to_owned());
    let provider =
        async move |Path(name): Path<String>| Json(json!({"url": format!("{base}/db/{name}")}));
    let start = async |State(fake): State<Shared>, Path(name): Path<String>| {
        if name == "slow" && !fake.lock().unwrap().is_slow_available {
            return Err(ApiError::conflict("cannot download the server"));
        }
        Ok(Json(json!({"started": true, "description": {"password_variable": "PWD"}})))
    };
    let status = async |State(fake): State<Shared>| {
        let unavailable = fake.lock().unwrap().unavailable;
        Json(json!({"unavailable": unavailable}))
    };
    let resources = async || {
        let env = json!({"PWD": "real", "URL": "db://real@host"});
        let all = RESOURCES.iter().enumerate();
        Json(
            all.map(
                |(number, (name, _))| json!({"id": id(number), "external_id": name, "env": env}),
            )
            .collect::<Value>(),
        )
    };
    let recreate = async |State(fake): State<Shared>, Json(request): Json<RecreateRequest>| {
        note(&fake, "create", &request.resource);
    };
    let load = async |State(fake): State<Shared>,
                      Query(target): Query<Provisioned>,
                      headers: HeaderMap,
                      dump: String| {
        let resource =
            Provisioned::from_request(target.id, Some(headers[RESOURCE_ENV].as_bytes())).unwrap();
        assert_eq!(dump, resource.id);
        note(&fake, "load", &resource);
        encode(&match dump.as_str() {
            "refused" => Err(ApiError::validation_plain("the dump is of a newer version")),
            _ => Ok(Event::Done { warnings: vec!["a trigger was skipped".to_owned()] }),
        })
    };
    Router::new()
        .route("/apps", get(async move || Json(apps)))
        .route("/providers/{name}", get(provider))
        .route("/providers/{name}/status", get(status))
        .route("/providers/{name}/start", post(start))
        .route("/providers/{name}/resources", get(resources))
        .route("/db/{name}/recreate", post(recreate))
        .route("/db/{name}/dump", put(load))
        .with_state(fake)
}

fn write_backup(path: &std::path::Path) -> (Backup, Vec<ResourceEntry>) {
    let mut writer =
        kit_backup::Writer::begin(std::fs::File::create(path).unwrap(), "x", 0, "1").unwrap();
    let mut entries = Vec::new();
    for (number, (name, provider)) in RESOURCES.into_iter().enumerate() {
        let error = (name == "unsaved").then(|| "it was down".to_owned());
        let entry = ResourceEntry {
            id: id(number),
            provider: provider.to_owned(),
            apps: vec![name.to_owned()],
            error,
            ..ResourceEntry::default()
        };
        writer.add(&entry.entry(), name.as_bytes()).unwrap();
        entries.push(entry);
    }
    writer.finish().unwrap();
    (Backup::open(path).unwrap(), entries)
}

#[tokio::test]
async fn a_failure_blocks_no_other_resource_and_a_second_run_retries_only_failures() {
    let (dir, fake, tasks) = (tempfile::tempdir().unwrap(), Shared::default(), Tasks::root("test"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    kit_http::serve(&tasks, listener, routes(&base, fake.clone())).unwrap();
    let (controller, options) = (Client::new(&base, "key").unwrap(), Options::new(dir.path()));
    let (backup, entries) = write_backup(&dir.path().join("backup.tar"));
    Record::open(dir.path())
        .unwrap()
        .store(RESTORE_RESOURCES, &ResourceRestore::new(entries))
        .unwrap();
    let run = async || {
        let (record, backup) = (&mut Record::open(dir.path()).unwrap(), Some(&backup));
        let mut context =
            Context { step: RESTORE_RESOURCES, hosts: &[], options: &options, record, backup };
        let result = restore_all(&controller, &mut context).await;
        (result, std::mem::take(&mut fake.lock().unwrap().calls).join(", "))
    };

    let (result, calls) = run().await;
    assert!(matches!(result, Err(ActionError::Skipped(_))), "{result:?}");
    assert_eq!(
        calls,
        "create good locked, load good locked, create good open, \
         create refused locked, load refused locked, create unsaved open"
    );
    let RestoreProblems { warnings, errors } = RestoreProblems::read(dir.path()).unwrap();
    assert_eq!(warnings[0], "the database of app good (fast): a trigger was skipped");
    assert!(
        warnings.len() == 2 && warnings[1].contains("app foreign (external) was left unchanged")
    );
    let expected = [
        "app unsaved (fast) is empty",
        "cannot download the server",
        "app refused (fast) is unavailable",
    ];
    assert!(
        errors.len() == 3 && errors.iter().zip(expected).all(|(error, text)| error.contains(text)),
        "{errors:#?}"
    );

    fake.lock().unwrap().is_slow_available = true;
    let (result, calls) = run().await;
    result.unwrap();
    assert_eq!(
        calls,
        "create late locked, load late locked, create late open, \
         create refused locked, load refused locked"
    );
    let errors = RestoreProblems::read(dir.path()).unwrap().errors;
    assert!(errors.len() == 2 && errors[1].contains("stays closed to its apps"), "{errors:#?}");
    let steps = ["scale TYPE=0", "resource remove fast ", "fast restore -f", "scale TYPE=COUNT"];
    let found = steps.map(|step| errors[1].find(&format!("flynn -a refused {step}")));
    assert!(found[0].is_some() && found.is_sorted(), "{errors:#?}");
}

#[tokio::test]
async fn a_database_whose_engine_lacks_this_architecture_is_reported_with_its_dump() {
    let (dir, fake, tasks) = (tempfile::tempdir().unwrap(), Shared::default(), Tasks::root("test"));
    fake.lock().unwrap().unavailable = Some("it is not available on arm64");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", listener.local_addr().unwrap());
    kit_http::serve(&tasks, listener, routes(&base, fake)).unwrap();
    let (controller, options) = (Client::new(&base, "key").unwrap(), Options::new(dir.path()));
    let (backup, mut entries) = write_backup(&dir.path().join("backup.tar"));
    entries.truncate(1);
    let (record, backup) = (&mut Record::open(dir.path()).unwrap(), Some(&backup));
    record.store(RESTORE_RESOURCES, &ResourceRestore::new(entries)).unwrap();
    let mut context =
        Context { step: RESTORE_RESOURCES, hosts: &[], options: &options, record, backup };
    restore_all(&controller, &mut context).await.unwrap();
    let errors = ResourceRestore::read(context.record).unwrap().problems.errors;
    let want = "keep this backup. it is not available on arm64\n  To get its dump";
    assert!(errors.len() == 1 && errors[0].contains(want), "{errors:?}");
}
