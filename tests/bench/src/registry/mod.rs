//! discoverd compared with etcd: three members each on loopback, every write on disk before it is answered,
//! the same 64 entries, and load on one store at a time. Each client sends a request on its own connection,
//! and the next one after the answer.

mod grpc;
mod load;
pub(crate) mod members;
pub(crate) mod store;

use std::time::Duration;

use anyhow::Context as _;

use crate::figures::Series;
use load::Load;
use members::Members;
use store::Kind;

/// The number of clients in the rounds with many of them, and of entries.
const CLIENTS: usize = 64;
/// The number of registered instances in the measurement of heartbeats.
const INSTANCES: usize = 10_000;
/// The numbers of concurrent watchers.
const WATCHERS: [usize; 2] = [1, 100];
/// The percentile that counts as late.
const LATE: usize = 99;

/// The results of one store over all rounds.
#[derive(Default)]
struct Figures {
    lone_writes: Series,
    writes: Series,
    reads: Series,
    /// Latencies with one watcher and with a hundred.
    watch: [Watch; 2],
    /// Processor time of all members for one registration and for one read, in µs. It is meaningful on a busy
    /// machine too.
    write_cost: Series,
    read_cost: Series,
}

/// Latencies of watchers in milliseconds.
#[derive(Default)]
struct Watch {
    /// The median of each round.
    median: Series,
    late: Series,
    /// Every write of all rounds: the 99th percentile of a single round depends on two or three writes.
    all: Series,
}

impl Watch {
    fn add(&mut self, round: &Series) {
        self.median.add(round.median());
        self.late.add(round.percentile(LATE));
        self.all.append(round);
    }
}

pub(crate) fn measure(rounds: usize, seconds: u64, only_watch: bool) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let outcome = runtime.context("a runtime").and_then(|runtime| {
        runtime.block_on(run(rounds, Duration::from_secs(seconds), only_watch))
    });
    if let Err(error) = outcome {
        panic!("{error:?}");
    }
}

async fn run(rounds: usize, span: Duration, only_watch: bool) -> anyhow::Result<()> {
    let mut stores = [Members::start(Kind::Discoverd).await?, Members::start(Kind::Etcd).await?];
    for store in &stores {
        Load::new(store, span).prepare().await?;
        store.pause()?;
    }
    let watcher_counts = if only_watch { &WATCHERS[..1] } else { &WATCHERS };
    let mut figures = [Figures::default(), Figures::default()];
    for number in 0..rounds {
        let order = if number % 2 == 0 { [0, 1] } else { [1, 0] };
        if !only_watch {
            throughput(&mut stores, span, &mut figures, order).await?;
        }
        for (index, watchers) in watcher_counts.iter().enumerate() {
            for at in order {
                let series = resumed_load(&mut stores[at], span).await?.watch(*watchers).await?;
                figures[at].watch[index].add(&series);
                stores[at].pause()?;
            }
        }
    }
    if !only_watch {
        print_throughput(&figures);
    }
    (0..watcher_counts.len()).for_each(|index| print_watch(&figures, index));
    let [mut discoverd, etcd] = stores;
    drop(etcd);
    if !only_watch {
        discoverd.resume().await?;
        heartbeats(&discoverd, span * 2).await?;
    }
    Ok(())
}

/// Resumes a store, which is then the only running one.
async fn resumed_load(store: &mut Members, span: Duration) -> anyhow::Result<Load> {
    store.resume().await?;
    Ok(Load::new(store, span))
}

/// Measures the processor time for heartbeats of many instances.
async fn heartbeats(discoverd: &Members, span: Duration) -> anyhow::Result<()> {
    let load = Load::new(discoverd, span);
    load.register(INSTANCES).await?;
    let before = discoverd.processor_time();
    let answered = load.heartbeats(INSTANCES).await?;
    let share = (discoverd.processor_time() - before) / span.as_secs_f64();
    println!(
        "registry, {INSTANCES} instances: {answered:.0} heartbeats/s, three members take {share:.2} of a processor"
    );
    Ok(())
}

/// Each value is measured for both stores in direct succession, because the load on the machine may change.
async fn throughput(
    stores: &mut [Members; 2],
    span: Duration,
    figures: &mut [Figures; 2],
    order: [usize; 2],
) -> anyhow::Result<()> {
    for at in order {
        figures[at].lone_writes.add(resumed_load(&mut stores[at], span).await?.writes(1).await?);
        stores[at].pause()?;
    }
    for at in order {
        let load = resumed_load(&mut stores[at], span).await?;
        let before = stores[at].processor_time();
        let writes = load.writes(CLIENTS).await?;
        figures[at].writes.add(writes);
        figures[at].write_cost.add(load.micros(writes, stores[at].processor_time() - before));
        stores[at].pause()?;
    }
    for at in order {
        let load = resumed_load(&mut stores[at], span).await?;
        let before = stores[at].processor_time();
        let reads = load.reads(CLIENTS).await?;
        figures[at].reads.add(reads);
        figures[at].read_cost.add(load.micros(reads, stores[at].processor_time() - before));
        stores[at].pause()?;
    }
    Ok(())
}

fn print_throughput(figures: &[Figures; 2]) {
    compare(figures, "changed registrations of 1 client", "/s", |figures| &figures.lone_writes);
    compare(figures, "changed registrations of 64 clients", "/s", |figures| &figures.writes);
    compare(figures, "reads of 64 entries by 64 clients", "/s", |figures| &figures.reads);
    let what = "processor time of one of 64 clients' registrations";
    compare(figures, what, "µs", |figures| &figures.write_cost);
    compare(figures, "processor time of one read", "µs", |figures| &figures.read_cost);
}

/// Prints the latencies for one of [`WATCHERS`].
fn print_watch(figures: &[Figures; 2], index: usize) {
    let watchers = WATCHERS[index];
    let name = |what: &str| format!("{what}, watchers: {watchers}");
    compare(figures, &name("median watch latency"), "ms", |figures| &figures.watch[index].median);
    compare(figures, &name("99th percentile"), "ms", |figures| &figures.watch[index].late);
    let all = figures.each_ref().map(|figures| &figures.watch[index].all);
    for share in [50, LATE] {
        let [ours, theirs] = all.map(|all| all.percentile(share));
        let what = name(&format!("percentile {share} of all rounds' writes"));
        println!("registry, {what}: {ours:.2} ms, etcd {theirs:.2} ms, ratio {:.2}", ours / theirs);
    }
}

fn compare(figures: &[Figures; 2], what: &str, unit: &str, of: impl Fn(&Figures) -> &Series) {
    let [ours, theirs] = figures.each_ref().map(of);
    println!("registry, {what}, discoverd: {}", ours.summary(unit));
    println!("registry, {what}, etcd: {}", theirs.summary(unit));
    println!("registry, {what}, ratio of medians: {:.2}", ours.median() / theirs.median());
    println!("registry, {what}, ratio round by round: {}", ours.over(theirs).summary("times"));
}
