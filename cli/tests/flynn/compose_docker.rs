//! Docker Compose's commands and options in `flynn compose`.

use cli::internals::compose_docker::{DOCKER_COMPOSE, Flag, Support};
use serde_json::json;

use crate::compose::Setup;
use crate::controller::Controller;
use crate::invocation::TestUser;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/compose.md");
const HEADER: &str = "| command | options | group | note or equivalent |\n|---|---|---|---|\n";

const SHOP: &str = "
name: shop
services:
  store: {image: 'store:1'}
  web: {build: app, depends_on: [store], environment: {GREETING: '${GREETING:-hello}'}}
  debug: {image: 'debug:1', profiles: [tools], depends_on: [proxy]}
  proxy: {image: 'proxy:1', profiles: [tools]}
  reset: {image: 'reset:1', profiles: [tools]}
";

async fn shop() -> Setup {
    let setup = Setup::start().await;
    setup.write("compose.yaml", SHOP);
    setup.write("app/Dockerfile", "FROM scratch\n");
    setup
}

/// The services that have jobs, each with its count.
async fn running(setup: &Setup) -> String {
    let mut services = setup.cluster.api().compose_project("shop").await.unwrap().services;
    services.retain(|it| it.jobs.desired > 0);
    Vec::from_iter(services.iter().map(|it| format!("{}={}", it.name, it.jobs.desired))).join(" ")
}

/// Each way to write an option, with a valid value.
fn spellings(flag: Flag) -> Vec<String> {
    let value = match flag.name {
        _ if !flag.has_value => "",
        "--format" => " json",
        "--pull" => " always",
        "--scale" => " web=2",
        "--since" | "--until" => " 1h",
        _ => " 1",
    };
    let short = flag.short.map(|letter| format!("-{letter}{value}"));
    short.into_iter().chain([format!("{}{value}", flag.name)]).collect()
}

fn command_line(command: &str, option: &str) -> String {
    match command {
        "" if ["-v", "--version"].contains(&option) => format!("compose {option}"),
        "" => format!("compose {option} version"),
        "cp" => format!("compose cp {option} web:/a b"),
        "exec" | "run" => format!("compose {command} {option} web true"),
        "up" if option == "--no-deps" => format!("compose up {option} web"),
        _ => format!("compose {command} {option}"),
    }
}

/// The user has neither a cluster nor files, so a command that works fails only for the lack of them.
#[tokio::test]
async fn every_command_and_option_works_or_has_its_note_or_its_equivalent() {
    let user = TestUser::new();
    let mut lines = Vec::new();
    for (names, support, rows) in DOCKER_COMPOSE {
        for name in names.split(' ') {
            let any = if let Support::Refused(_) = support { "--any words" } else { "" };
            lines.push((command_line(name, any), *support));
            for flag in Flag::all(rows) {
                let expected =
                    if flag.support == Support::Implied { *support } else { flag.support };
                lines.extend(spellings(flag).iter().map(|it| (command_line(name, it), expected)));
            }
        }
    }
    assert!(lines.len() > 250, "{}", lines.len());
    let mut mistakes = Vec::new();
    for (line, support) in lines {
        let output = user.flynn(&line).await;
        let first = output.err.lines().next().unwrap_or_default();
        let is_right = match support {
            Support::Works | Support::Implied => {
                let lacks = ["no compose file found", "no clusters configured"];
                output.err.is_empty() || lacks.iter().any(|it| first.contains(it))
            }
            Support::Ignored(note) => output.err.contains(&format!("` has no effect: {note}\n")),
            Support::Refused(hint) => {
                output.status == 1
                    && output.err.ends_with(&format!("is not supported\nhint: {hint}\n"))
            }
        };
        if !is_right || output.out.contains("usage:") {
            mistakes.push(format!("{line}: {output:?}"));
        }
    }
    assert!(mistakes.is_empty(), "{mistakes:#?}");
    let output = user.flynn("compose run -p 8080:80 web").await;
    assert!(output.status == 1 && output.err.contains("have no routes"), "{output:?}");
}

#[test]
fn the_manual_has_the_table() {
    let code = |words: &str| {
        let words = words.split(' ').map(|word| format!("`{}`", word.trim_end_matches('=')));
        Vec::from_iter(words).join(", ")
    };
    let mut table = HEADER.to_owned();
    for (names, support, rows) in DOCKER_COMPOSE {
        let command = if names.is_empty() { "before the command".to_owned() } else { code(names) };
        let (works, others): (Vec<_>, Vec<_>) =
            rows.iter().copied().partition(|it| matches!(it.1, Support::Works | Support::Implied));
        let works = Vec::from_iter(works.iter().map(|it| code(it.0))).join(", ");
        let others = others.iter().map(|(words, support)| (code(words), *support));
        for (options, support) in [(works, *support)].into_iter().chain(others) {
            let (group, text) = match support {
                Support::Works | Support::Implied => ("works", ""),
                Support::Ignored(note) => ("ignored", note),
                Support::Refused(hint) => ("refused", hint),
            };
            table +=
                &format!("| {command} | {options} | {group} | {text} |\n").replace("|  |", "| |");
        }
    }
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(HEADER).unwrap();
    let after = rest.split_inclusive('\n').skip_while(|line| line.starts_with('|'));
    let updated = format!("{before}{table}{}", String::from_iter(after));
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        return std::fs::write(PAGE, updated).unwrap();
    }
    assert!(page == updated, "{PAGE} is stale: run this test with UPDATE_DOCS=1");
}

#[tokio::test]
async fn naming_a_service_enables_it_and_its_dependencies_without_their_profile() {
    let setup = shop().await;
    setup.succeeds("compose up -y debug").await;
    assert_eq!(running(&setup).await, "debug=1 proxy=1");
    assert_eq!(setup.succeeds("compose ps --services").await.out, "debug\nproxy\nstore\nweb\n");
    assert_eq!(setup.json("compose source --json").await["profiles"], json!([]));
    setup.succeeds("compose run -d reset").await;
    setup.succeeds("compose up -y --remove-orphans").await;
    assert_eq!(running(&setup).await, "debug=1 proxy=1 store=1 web=1");
    assert_eq!(setup.succeeds("compose config --services debug").await.out, "debug\nproxy\n");

    setup.succeeds("compose stop").await;
    setup.succeeds("compose start").await;
    assert_eq!(running(&setup).await, "store=1 web=1");
    setup.fails("compose start reset", "Use `flynn compose up reset`").await;
}

#[tokio::test]
async fn build_down_and_start_change_no_release() {
    let mut setup = shop().await;
    let api = setup.cluster.api();
    setup.succeeds("compose build").await;
    assert_eq!(setup.builder.built().len(), 1);
    assert!(setup.succeeds("compose build store").await.err.contains("Nothing to build"));
    setup.fails("compose start", "no stopped service to start").await;
    let id = setup.succeeds("compose up -y -d --scale store=2").await.rows().pop().unwrap();
    assert_eq!(api.compose_project("shop").await.unwrap().operation.unwrap().id.as_str(), id);
    assert_eq!(running(&setup).await, "store=2 web=1");
    assert_eq!(setup.builder.built().len(), 2);

    setup.succeeds("-a shop-web env set BY=hand").await;
    let release = api.app_release("shop-web").await.unwrap();
    setup.export("GREETING", "undeployed");
    setup.succeeds("compose build --no-cache web").await;
    assert_eq!(setup.builder.built().len(), 3);
    setup.fails("compose down -y -v web", "cannot be used with services").await;
    setup.succeeds("compose down -y web").await;
    assert_eq!(running(&setup).await, "store=2");
    let rows = setup.succeeds("compose ps -a web").await.rows();
    assert!(rows.len() == 2 && rows[1].starts_with("web shop-web build stopped"), "{rows:?}");
    setup.succeeds("compose down -y").await;
    setup.succeeds("compose start --wait web").await;
    assert!(running(&setup).await.ends_with(" web=1"));
    assert_eq!(api.app_release("shop-web").await.unwrap(), release);
    assert_eq!(api.compose_project("shop").await.unwrap().revisions.len(), 1);
}

#[tokio::test]
async fn paths_start_at_the_project_directory_and_config_merges_env_files() {
    let setup = Setup::start().await;
    let service = "{image: 'shop:$TAG', env_file: web.env, environment: [B=file]}";
    setup.write("deploy/compose.yaml", &format!("services: {{web: {service}}}"));
    setup.write("shop/.env", "TAG=7\nBUILD_REGISTRY_AUTH=user:secret@registry.test\n");
    setup.write("shop/web.env", "A='5$'\nB=env\n");
    let compose = "compose -f deploy/compose.yaml --project-directory shop";
    let web = json!({"image": "shop:7", "environment": {"A": "5$$", "B": "file"}});
    assert_eq!(setup.json(&format!("{compose} config")).await["services"]["web"], web);
    setup.succeeds(&format!("{compose} up -y")).await;
    assert_eq!(setup.cluster.env("shop-web").await["A"], "5$");
    let kept = setup.succeeds("compose -p shop source .env").await.out;
    assert!(kept.contains("TAG=7") && !kept.contains("secret"), "{kept}");
    setup.fails(&format!("{compose} link"), "not supported for a repository").await;
}

#[tokio::test]
async fn exec_cp_and_logs_address_the_services_app() {
    let mut setup = shop().await;
    setup.succeeds("compose up -y store").await;
    let app = setup.json("compose ps --json store").await[0]["app_id"].take();
    let proxy = Controller::in_front_of(&setup.cluster).await;
    setup.user = TestUser::at(&proxy.url, fixture::KEY);
    setup.export("SHELL_VALUE", "2");
    let exec = "POST /apps/shop-store/jobs/web/exec";
    proxy.answer_status(exec, 404, "");
    let words = "compose -p shop exec -u www -w /srv -e A=1 -e SHELL_VALUE store id -u";
    setup.fails(words, "not found").await;
    let body = proxy.last_body(exec);
    assert_eq!(
        json!([body["user"], body["working_dir"], body["env"], body["args"]]),
        json!(["www", "/srv", {"A": "1", "SHELL_VALUE": "2"}, ["id", "-u"]])
    );
    let copy = "POST /apps/shop-store/jobs/web.2/copy";
    proxy.answer_status(copy, 404, "");
    setup.fails("compose -p shop cp --index 2 store:a:b .", "not found").await;
    assert_eq!(proxy.last_body(copy), json!({"direction": "download", "path": "/a:b"}));
    setup.fails("compose -p shop cp a b", "must be SERVICE:PATH").await;

    let line = json!({
        "host_id": "a", "job_id": "a", "msg": "found", "process_type": "web", "source": "app",
        "stream": "stdout", "timestamp": "2021-01-01T00:00:01Z",
    });
    let search = format!(
        "GET /apps/{}/log/search?source=app%2Cflynn&stream_types=stdout%2Cstderr&lines=10000\
         &since=2021-01-01T00%3A00%3A00Z",
        app.as_str().unwrap()
    );
    let found = json!({"event": "message", "data": line}).to_string();
    proxy.events(&search, &[&found, r#"{"event":"eof"}"#]);
    let words = "compose -p shop logs --since 2021-01-01 --tail all --no-log-prefix store";
    assert_eq!(setup.succeeds(words).await.out, "found\n");
    // The host cannot search its files.
    let output = setup.succeeds("compose -p shop logs --since 1h").await;
    let warnings = Vec::from_iter(output.err.lines());
    assert!(
        matches!(warnings[..], [only] if only.starts_with("warning: store, web: ")),
        "{output:?}"
    );
}
