//! A move under a writer is rejected, canceled, stopped by its maximum pause, completed, and undone.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, TIMEOUT, controller_client, on_host_with_disk_size, until};
use controller_api::{Client, Operation, OperationKind, OperationRequest};

use super::session::Session;
use super::writer::Writer;
use super::{APP, POSTGRES, ensure_one_copy, run};

const UPGRADE: [&str; 6] = ["-a", APP, "pg", "move", "--version", "17"];
/// A restore cannot build the index. The view keeps version 17 busy for the time in `delay`, without using the CPU.
const SCHEMA: &str = "CREATE TABLE acknowledged (n bigint); CREATE EXTENSION unaccent; \
     CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT unaccent($1)'; \
     CREATE TABLE names AS SELECT 'name'::text AS name; CREATE INDEX ON names (plain(name)); \
     CREATE TABLE delay AS SELECT 0 AS seconds; \
     CREATE FUNCTION cost() RETURNS int LANGUAGE plpgsql AS $$ BEGIN \
       PERFORM pg_sleep(seconds) FROM public.delay WHERE current_setting('server_version_num')::int >= 170000; \
       RETURN 1; END $$; \
     CREATE MATERIALIZED VIEW report AS SELECT cost();";
/// A delay that outlasts every deadline, and one in which the test can change the next copy's delay.
const ENDLESS: u32 = 3600;
const SHORT: u32 = 6;
const MAX_PAUSE: u32 = 25;
/// How long the return to the source may take on a busy machine.
const RETURN_TIME: Duration = Duration::from_secs(10);

#[test]
fn postgres_returns_to_its_source_from_every_stage() {
    on_host_with_disk_size("stopped", "20G", async |node| {
        node.import_platform()?;
        node.import("postgres15").await?;
        let platform = Platform::bootstrap_with(node, &[]).await?;
        let api = controller_client(&platform.key()?)?;
        platform.flynn(&["create", "--remote", "", APP])?;
        platform.flynn(&["-a", APP, "resource", "add", "postgres", "--version", "15"])?;
        POSTGRES.query(&platform, SCHEMA)?;
        let writer = Writer::start(&platform, &POSTGRES, 0).await?;
        stop_before_the_lock(&platform, &api).await.context("before the lock")?;
        stop_during_the_pause(&platform, &api, &writer).await.context("during the pause")?;

        platform.sql(APP, "UPDATE delay SET seconds = 0")?;
        cancel_after_the_switch(&api).await.context("after the switch")?;
        writer.until_written().await?;
        writer.verify(&platform).await?;
        ensure!(platform.sql(APP, "SHOW server_version")?.starts_with("17."));
        undo_twice(&platform, &api).await.context("undo")
    });
}

/// One session stays open throughout, so there is no pause.
async fn stop_before_the_lock(platform: &Platform, api: &Client) -> anyhow::Result<()> {
    let mut session = Session::open(platform, &[])?;
    let (has_moved, output) = run(platform, &[&UPGRADE])?;
    ensure!(!has_moved && output.contains("SET search_path"), "{output}");
    ensure!(!output.contains("Locking"), "{output}");
    ensure!(api.team_servers().await?.len() == 1, "the rejected move has left its server");
    session.query("ALTER FUNCTION plain(text) SET search_path = public; SELECT 1")?;

    set_delay(&mut session, ENDLESS)?;
    let checking = await_state(api, start(api, None).await?, |it| has(it, "Checking")).await?;
    cancel(platform, &checking)?;
    ensure!(api.team_servers().await?.len() == 1, "the canceled move has left its server");

    // This server stays, so the remaining moves have to clean it up.
    platform.flynn(&["create", "--remote", "", "neighbour"])?;
    platform.flynn(&["-a", "neighbour", "resource", "add", "postgres", "--version", "17"])?;
    let rehearsing = await_state(api, start(api, None).await?, is_copying).await?;
    cancel(platform, &rehearsing)?;
    session.query("SELECT 1").map(drop)
}

async fn stop_during_the_pause(
    platform: &Platform,
    api: &Client,
    writer: &Writer,
) -> anyhow::Result<()> {
    for max_pause in [None, Some(MAX_PAUSE)] {
        let mut session = Session::open(platform, &[])?;
        set_delay(&mut session, SHORT)?;
        // The rehearsal has its snapshot, so only the real copy gets the new delay.
        let rehearsing = await_state(api, start(api, max_pause).await?, is_copying).await?;
        set_delay(&mut session, ENDLESS)?;
        let is_busy = |it: &Operation| {
            it.progress.as_ref().is_some_and(|it| it.bytes > 0 && it.paused_seconds >= Some(3))
        };
        let paused = await_state(api, rehearsing, is_busy).await?;
        let since = Instant::now();
        if max_pause.is_none() {
            api.cancel_operation(&paused.id).await?;
        }
        let returned = await_state(api, paused, |it| has(it, "is available again")).await?;
        let allowed = RETURN_TIME + Duration::from_secs(max_pause.unwrap_or(0).into());
        ensure!(since.elapsed() < allowed, "it took {:?}: {returned:#?}", since.elapsed());
        let done = await_state(api, returned, |it| it.finished_at.is_some()).await?;
        let cause = if max_pause.is_some() { "was reached" } else { "canceled by" };
        ensure!(done.error.as_ref().is_some_and(|it| it.contains(cause)), "{done:#?}");
        ensure!(!has(&done, "incomplete copy"), "{done:#?}");
        writer.until_written().await?;
    }
    let databases = "SELECT count(*) FROM pg_database WHERE datname ~ '^[0-9a-f]{32}'";
    ensure!(platform.sql("neighbour", databases)? == "1", "the target keeps a copy");
    Ok(())
}

/// It is too late, whether the move is still running or not.
async fn cancel_after_the_switch(api: &Client) -> anyhow::Result<()> {
    let switched =
        await_state(api, start(api, Some(120)).await?, |it| has(it, "is now on")).await?;
    drop(api.cancel_operation(&switched.id).await);
    let done = await_state(api, switched, |it| it.finished_at.is_some()).await?;
    ensure!(done.error.is_none(), "{done:#?}");
    Ok(())
}

/// The first undo names the writes since the move, and the second one brings them back.
async fn undo_twice(platform: &Platform, api: &Client) -> anyhow::Result<()> {
    let count = || platform.sql(APP, "SELECT count(*) FROM acknowledged");
    let undo = ["-a", APP, "pg", "move", "--undo"];
    let all = count()?;
    let (is_undone, output) = run(platform, &[&undo])?;
    ensure!(is_undone && platform.sql(APP, "SHOW server_version")?.starts_with("15."), "{output}");
    let lost = format!("acknowledged has {all} rows instead of {}\n", count()?);
    ensure!(output.contains(&lost) && !output.contains("names"), "{lost}: {output}");
    let servers = Vec::from_iter(api.team_servers().await?.into_iter().map(|it| it.name));
    ensure_one_copy(platform, &servers)?;
    let (is_undone, output) = run(platform, &[&undo])?;
    ensure!(is_undone && count()? == all, "{output}");
    ensure_one_copy(platform, &servers)
}

fn set_delay(session: &mut Session, seconds: u32) -> anyhow::Result<()> {
    session.query(&format!("UPDATE delay SET seconds = {seconds} RETURNING 1")).map(drop)
}

async fn start(api: &Client, max_pause: Option<u32>) -> anyhow::Result<Operation> {
    let id = api.app_resources(APP).await?.pop().and_then(|it| it.id).context("no resource")?;
    let mut request = OperationRequest::for_resource(OperationKind::Move, "postgres", &id);
    request.options.version = Some("17".to_owned());
    request.max_pause = max_pause;
    Ok(api.start_operation(APP, &request).await?)
}

/// It must not wait for the target's statement.
fn cancel(platform: &Platform, operation: &Operation) -> anyhow::Result<()> {
    let started = Instant::now();
    platform.flynn(&["-a", APP, "resource", "operations", "cancel", operation.id.as_str()])?;
    ensure!(started.elapsed() < TIMEOUT, "the cancellation took {:?}", started.elapsed());
    Ok(())
}

fn has(operation: &Operation, text: &str) -> bool {
    operation.messages.iter().any(|message| message.text.contains(text))
}

fn is_copying(operation: &Operation) -> bool {
    operation.progress.as_ref().is_some_and(|progress| progress.bytes > 0)
}

/// Fails if the operation finishes without reaching the state.
async fn await_state(
    api: &Client,
    mut operation: Operation,
    is_reached: impl Fn(&Operation) -> bool,
) -> anyhow::Result<Operation> {
    let waited = until("the move reaches the next state", async || {
        if let Ok(current) = api.operation(APP, &operation.id).await {
            operation = current;
        }
        is_reached(&operation) || operation.finished_at.is_some()
    });
    let has_ended = waited.await.is_ok();
    ensure!(has_ended && is_reached(&operation), "unexpected state: {operation:#?}");
    Ok(operation)
}
