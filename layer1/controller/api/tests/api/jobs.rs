//! The job that a host is asked to run, made from a release by [`JobBuilder`].

use controller_api::{App, Artifact, BuildJobError, JobBuilder, NewJob, Profile, Release};

const A: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdea";
const R: &str = "0f0e0d0c-1111-4222-8333-abcdefabcdeb";
const J: &str = "host1-0f0e0d0c-1111-4222-8333-abcdefabcdec";

fn app(meta: &str) -> App {
    serde_json::from_str(&format!(r#"{{"id":"{A}","name":"demo","meta":{meta}}}"#)).unwrap()
}

fn release() -> Release {
    let json = format!(
        r#"{{"id":"{R}","app_id":"{A}","env":{{"A":"release","B":"release","FLYNN_JOB_ID":"x"}},"processes":{{
            "web":{{"args":["/bin/web"],"env":{{"B":"process"}},"ports":[{{"port":0,"proto":"tcp","service":{{"name":"demo-web","create":true}}}}],
                "service":"demo-web","resurrect":true,"stop_timeout":90000000000,"linux_capabilities":["CAP_NET_ADMIN"],"profiles":["kvm"],"mounts":[{{"location":"/m","target":"/h"}}]}},
            "plain":{{}},"odd":{{"profiles":["x"]}}}}}}"#
    );
    serde_json::from_str(&json).unwrap()
}

fn image(layer: &str, entrypoints: &str) -> Artifact {
    let json = format!(
        r#"{{"type":"flynn","uri":"http://h/{layer}","meta":{{"from":"{layer}"}},"layer_url_template":"http://b/{{id}}.squashfs",
            "manifest":{{"_type":"t","entrypoints":{entrypoints},"rootfs":[{{"layers":[
              {{"id":"{layer}","type":"application/vnd.flynn.image.squashfs.v1","length":7,"hashes":{{"sha512_256":"{layer}"}}}},
              {{"id":"0d","type":"other"}}]}}]}}}}"#
    );
    serde_json::from_str(&json).unwrap()
}

fn images() -> Vec<Artifact> {
    vec![
        image(
            "aa",
            r#"{"_default":{"args":["/base"],"env":{"A":"image","C":"image"},"cwd":"/base","uid":5000}}"#,
        ),
        image("bb", r#"{"web":{"args":["/entry"],"env":{"C":"web image"},"cwd":"/web"}}"#),
    ]
}

#[test]
fn a_formation_job_is_what_the_release_says() {
    let (app, release, images) = (app(r#"{"flynn-system-app":"true"}"#), release(), images());
    let builder = JobBuilder::new(&app, &release, &images).unwrap();
    let job = builder.formation_job(J.parse().unwrap(), "web", Vec::new()).unwrap();
    let want = format!(
        r#"{{"id":"{J}","mountspecs":[{{"type":"squashfs","id":"aa","url":"http://b/aa.squashfs","size":7,"hashes":{{"sha512_256":"aa"}},"meta":{{"from":"aa"}}}},{{"type":"squashfs","id":"bb","url":"http://b/bb.squashfs","size":7,"hashes":{{"sha512_256":"bb"}},"meta":{{"from":"bb"}}}}],"metadata":{{"flynn-controller.app":"{A}","flynn-controller.app_name":"demo","flynn-controller.formation":"true","flynn-controller.release":"{R}","flynn-controller.type":"web","flynn-system-app":"true"}},"resources":{{"cpu":{{"request":1000,"limit":1000}},"max_fd":{{"request":10000,"limit":10000}},"memory":{{"request":1073741824,"limit":1073741824}},"temp_disk":{{"request":104857600,"limit":104857600}}}},"partition":"system","config":{{"args":["/bin/web"],"env":{{"A":"release","B":"process","C":"web image","FLYNN_APP_ID":"{A}","FLYNN_APP_NAME":"demo","FLYNN_JOB_ID":"{J}","FLYNN_PROCESS_TYPE":"web","FLYNN_RELEASE_ID":"{R}"}},"mounts":[{{"location":"/m","target":"/h"}}],"ports":[{{"proto":"tcp","service":{{"name":"demo-web","create":true}}}}],"working_dir":"/web","linux_capabilities":["CAP_NET_ADMIN"],"stop_timeout":90000000000}},"resurrect":true,"profiles":["kvm"]}}"#
    );
    assert_eq!(serde_json::to_string(&job).unwrap(), want);
    let plain = builder.formation_job(J.parse().unwrap(), "plain", Vec::new()).unwrap();
    assert_eq!((plain.config.args, plain.config.uid), (vec!["/base".to_owned()], Some(5000)));
}

#[test]
fn a_one_off_job_may_override_everything() {
    let (app, release, images) = (app("{}"), release(), images());
    let builder = JobBuilder::new(&app, &release, &images).unwrap();
    let request = NewJob {
        release_env: true,
        env: [("FLYNN_JOB_ID".to_owned(), "mine".to_owned())].into(),
        meta: [("flynn-controller.app".to_owned(), "mine".to_owned())].into(),
        mounts_from: "web".to_owned(),
        ..NewJob::default()
    };
    let job = builder.one_off_job(J.parse().unwrap(), &request, true).unwrap();
    assert_eq!(job.config.args, ["/base"]);
    assert_eq!(job.config.env["FLYNN_JOB_ID"], "mine");
    assert_eq!(job.config.env["A"], "release");
    assert_eq!(job.config.env["FLYNN_APP_NAME"], "demo");
    assert_eq!(job.metadata["flynn-controller.app"], A);
    assert!(!job.metadata.contains_key("flynn-controller.formation"));
    assert!(job.config.stdin && job.partition.is_empty());
    assert_eq!(job.config.mounts.len(), 1);
}

#[test]
fn no_app_gets_the_profile_of_builds() {
    let (app, mut release, mut images) = (app("{}"), release(), images());
    let request = NewJob { profiles: vec!["build".to_owned()], ..NewJob::default() };
    let one_off = |release: &Release, images: &[Artifact]| {
        let builder = JobBuilder::new(&app, release, images).unwrap();
        builder.one_off_job(J.parse().unwrap(), &request, true).map(|job| job.profiles)
    };
    let refused = |error| matches!(error, BuildJobError::UnknownProfile(name) if name == "build");
    assert!(refused(one_off(&release, &images).unwrap_err()));
    // One image of the platform below that of an app is no image of the platform.
    let system = ("flynn.system-image".to_owned(), "true".to_owned());
    images[0].meta.extend([system.clone()]);
    assert!(refused(one_off(&release, &images).unwrap_err()));
    images[1].meta.extend([system]);
    assert_eq!(one_off(&release, &images).unwrap(), [Profile::Build]);

    release.processes.get_mut("web").unwrap().profiles.clone_from(&request.profiles);
    let builder = JobBuilder::new(&app, &release, &images).unwrap();
    let error = builder.formation_job(J.parse().unwrap(), "web", Vec::new()).unwrap_err();
    assert!(refused(error), "not even in a release of the platform");
}

#[test]
fn what_cannot_run_says_why() {
    let (app, release, images) = (app("{}"), release(), images());
    let error = JobBuilder::new(&app, &release, &[]).unwrap_err();
    assert!(matches!(error, BuildJobError::NoArtifacts));
    let builder = JobBuilder::new(&app, &release, &images).unwrap();
    let job = |kind: &str| builder.formation_job(J.parse().unwrap(), kind, Vec::new());
    assert!(matches!(job("nope"), Err(BuildJobError::UnknownType { .. })));
    assert!(matches!(job("odd"), Err(BuildJobError::UnknownProfile(name)) if name == "x"));
    let bare = [Artifact::default()];
    let builder = JobBuilder::new(&app, &release, &bare).unwrap();
    let error = builder.formation_job(J.parse().unwrap(), "web", Vec::new()).unwrap_err();
    assert!(matches!(error, BuildJobError::NoLayers { .. }));
}

#[test]
fn platform_metadata_and_the_team_come_from_the_app_record_only() {
    let meta = r#"{"flynn-controller.team":"other","flynn-controller.name":"web.1","own":"kept",
        "flynn-controller.formation":"true","flynn-controller.type":"slugbuilder",
        "flynn-host.predecessor":"host1-a","flynn-host.memory":"auto","gitreceive.job":"host1-b"}"#;
    let (release, images) = (release(), images());
    for (team, want) in [("", None), ("default", None), ("shop", Some("shop"))] {
        let app = App { team: team.to_owned(), ..app(meta) };
        let builder = JobBuilder::new(&app, &release, &images).unwrap();
        let one_off = |partition| {
            let request = NewJob { meta: app.meta.clone(), partition, ..NewJob::default() };
            builder.one_off_job(J.parse().unwrap(), &request, false).unwrap()
        };
        let formation = builder.formation_job(J.parse().unwrap(), "plain", Vec::new()).unwrap();
        assert_eq!(formation.meta("flynn-controller.type"), Some("plain"));
        let build = ["flynn-controller.type", "flynn-host.memory", "gitreceive.job", "own"];
        for (job, kept) in [
            (formation, &["flynn-controller.formation", "own"][..]),
            (one_off(None), &["own"]),
            (one_off(Some(controller_api::Partition::Background)), &build),
        ] {
            assert_eq!(job.team(), want);
            let same = app.meta.iter().filter(|(key, value)| job.meta(key) == Some(value.as_str()));
            assert_eq!(same.map(|(key, _)| key.as_str()).collect::<Vec<_>>(), kept);
        }
    }
}

#[test]
fn only_the_job_that_fetches_a_forks_commit_reaches_private_networks() {
    let release = release();
    let images = images();
    let build = Some(controller_api::Partition::Background);
    for (meta, is_fork) in [("{}", false), (r#"{"flynn-preview-fork":"true"}"#, true)] {
        let app = app(meta);
        let builder = JobBuilder::new(&app, &release, &images).unwrap();
        let is_closed = |partition, key: &str| {
            let meta = [(key.to_owned(), "true".to_owned())].into();
            let request = NewJob { meta, partition, ..NewJob::default() };
            builder.one_off_job(J.parse().unwrap(), &request, false).unwrap().is_public_only()
        };
        let formation = builder.formation_job(J.parse().unwrap(), "plain", Vec::new()).unwrap();

        assert_eq!(formation.is_public_only(), is_fork);
        assert_eq!(is_closed(build, "other"), is_fork);
        assert_eq!(is_closed(None, controller_api::META_FETCH), is_fork);
        assert!(!is_closed(build, controller_api::META_FETCH));
    }
}

#[test]
fn a_jobs_group_comes_only_from_its_app() {
    let forged = r#"{"flynn-controller.group":"0f0e0d0c-1111-4222-8333-000000000000",
        "flynn-controller.short_names":"db","flynn-controller.host_alias.x":"A"}"#;
    let (mut app, mut release, images) = (app(forged), release(), images());
    let request = NewJob { release_env: true, meta: app.meta.clone(), ..NewJob::default() };
    let build =
        NewJob { partition: Some(controller_api::Partition::Background), ..request.clone() };
    let names = |app: &App, release: &Release| {
        let builder = JobBuilder::new(app, release, &images).unwrap();
        let id = || J.parse().unwrap();
        let jobs = [
            builder.formation_job(id(), "web", Vec::new()),
            builder.one_off_job(id(), &request, false),
            builder.one_off_job(id(), &build, false),
        ];
        serde_json::json!(jobs.map(|job| job.unwrap().names()))
    };
    assert_eq!(names(&app, &release), serde_json::json!([null, null, null]));

    let group = serde_json::json!({"id": R, "name": "shop", "names": ["web", "a.b"], "dotted_names": ["a.b"]});
    app.group = serde_json::from_value(group).unwrap();
    controller_api::host_aliases::set(&mut release, "DB", "B");
    let want = serde_json::json!([
        {"group": R, "own": ["a.b", "web"], "dotted": ["a.b"], "aliases": {"db": "process"}},
        {"group": R, "own": [], "dotted": ["a.b"], "aliases": {"db": "release"}},
        null,
    ]);
    assert_eq!(names(&app, &release), want);
}

/// A release whose type `plain` has these settings, and an image with an ENTRYPOINT and a HEALTHCHECK.
fn overridden(settings: &str) -> (Release, Vec<Artifact>) {
    let mut release = release();
    release.set_run_settings("plain", &serde_json::from_str(settings).unwrap());
    let mut image = image("aa", r#"{"_default":{"args":["/entry","cmd"],"uid":5000}}"#);
    image.manifest.as_mut().unwrap()["meta"] = serde_json::json!({
        "image.entrypoint": r#"["/entry"]"#,
        "image.healthcheck": r#"{"Test":["CMD","ping"],"Retries":5,"StartPeriod":100000000000}"#,
    });
    (release, vec![image])
}

#[test]
fn entrypoint_and_command_combine_as_in_docker() {
    for (settings, args, want) in [
        ("{}", "", "/entry cmd"),
        (r#"{"command":["x"]}"#, "/entry own", "/entry x"),
        (r#"{"command":[]}"#, "", "/entry"),
        (r#"{"entrypoint":["/e"]}"#, "", "/e"),
        (r#"{"entrypoint":["/e"]}"#, "/entry own", "/e own"),
        (r#"{"entrypoint":[],"command":["x"]}"#, "", "x"),
    ] {
        let (app, (mut release, images)) = (app("{}"), overridden(settings));
        let process = release.processes.get_mut("plain").unwrap();
        process.args = args.split_whitespace().map(str::to_owned).collect();
        let builder = JobBuilder::new(&app, &release, &images).unwrap();
        let job = builder.formation_job(J.parse().unwrap(), "plain", Vec::new()).unwrap();
        assert_eq!(job.config.args.join(" "), want, "{settings}");
    }
}

#[test]
fn a_command_check_completes_that_of_the_image_and_needs_no_port() {
    let (app, (mut release, images)) =
        (app("{}"), overridden(r#"{"check":{"interval":2000000000}}"#));
    release.processes.get_mut("plain").unwrap().service = "demo-plain".to_owned();
    release.set_run_settings(
        "web",
        &serde_json::from_str(r#"{"check":{"command":["own"],"retries":1}}"#).unwrap(),
    );
    let builder = JobBuilder::new(&app, &release, &images).unwrap();
    let job = |name| builder.formation_job(J.parse().unwrap(), name, Vec::new()).unwrap().config;
    let check = job("plain").service.unwrap().check.unwrap();
    assert_eq!(
        (check.command.join(" "), check.threshold, check.standalone),
        ("ping".to_owned(), 5, true)
    );
    let web = job("web");
    assert_eq!(web.ports[0].service.as_ref().unwrap().check.as_ref().unwrap().command, ["own"]);
    assert_eq!(web.service, None);
    assert_eq!(builder.time_to_healthy().as_secs(), 130);
}

#[test]
fn a_one_off_job_gets_the_files_and_the_settings_of_its_type() {
    let (app, (mut release, images)) =
        (app("{}"), overridden(r#"{"entrypoint":["/e"],"user":"www"}"#));
    let file = controller_api::ReleaseFile { path: "/a".to_owned(), ..Default::default() };
    controller_api::files::set(&mut release, &file);
    let builder = JobBuilder::new(&app, &release, &images).unwrap();
    let job = |request: &str| {
        let request: NewJob = serde_json::from_str(request).unwrap();
        builder.one_off_job(J.parse().unwrap(), &request, false).unwrap().config
    };
    let typed = job(r#"{"process_type":"plain","args":["x"]}"#);
    assert_eq!(
        (typed.args.join(" "), typed.user.as_str(), typed.uid),
        ("/e x".to_owned(), "www", None)
    );
    assert_eq!(typed.files, [file]);
    let web = job(r#"{"process_type":"web","release_env":true}"#);
    assert_eq!((web.args.join(" "), web.env["B"].as_str()), ("/bin/web".to_owned(), "process"));
    assert!(job(&format!(r#"{{"artifacts":["{R}"]}}"#)).files.is_empty(), "a build gets none");
}

#[test]
fn the_database_server_of_previews_reaches_no_private_network() {
    use controller_api::ServerKind::{Dedicated, Previews, Team};

    let release = release();
    let images = images();
    for kind in [Team, Previews, Dedicated] {
        let server = App {
            id: A.parse().ok(),
            ..App::team_server("postgres-1", "shop", kind, "postgres", "web", "of")
        };
        let builder = JobBuilder::new(&server, &release, &images).unwrap();
        let job = |process| builder.formation_job(J.parse().unwrap(), process, Vec::new()).unwrap();

        assert_eq!(job("web").is_public_only(), kind == Previews);
        assert!(!job("plain").is_public_only(), "its provider may need a private mirror");
    }
}

#[test]
fn the_jobs_of_a_teams_server_are_no_system_jobs() {
    let (release, images, kind) = (release(), images(), controller_api::ServerKind::Team);
    let server = App {
        id: A.parse().ok(),
        ..App::team_server("postgres-1", "shop", kind, "postgres", "web", "of")
    };
    let job = |app: &App, process| {
        let builder = JobBuilder::new(app, &release, &images).unwrap();
        builder.formation_job(J.parse().unwrap(), process, Vec::new()).unwrap()
    };
    let (database, provider) = (job(&server, "web"), job(&server, "plain"));
    for job in [&database, &provider] {
        assert_eq!((job.partition.as_str(), job.server_service()), ("user", Some("postgres-1")));
        assert_eq!(job.team(), Some(format!("database.{A}").as_str()));
    }
    assert_eq!(database.database_server().unwrap().team.as_deref(), Some("shop"));
    assert_eq!(provider.database_server(), None);
    let impostor =
        app(r#"{"flynn-database-server":"team","flynn-controller.database-server":"postgres-1"}"#);
    assert_eq!(job(&impostor, "web").server_service(), None);
}
