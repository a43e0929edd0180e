//! Placement and hosts. The real planner decides, and hosts use the real code for admission, job states,
//! addresses and restarts. Programs, disks and the loop around the planner are models; the scheduler's own
//! rounds are simulated in its crate.
//!
//! Two schedulers, at times both active, do not know each other, forget everything when they die, and send
//! orders that arrive late, twice or not at all. Hosts lose power, their daemons are killed while programs
//! continue, and programs end.
//!
//! At every moment:
//! - the programs of a host never reserve more than its capacity;
//! - a host keeps the jobs it has accepted, and no restarted job runs beside its predecessor or twice;
//! - a job with a restart policy keeps its reservation until its restart, and never returns after a stop;
//! - a job that ended never changes again, however late and often its start and end are reported;
//! - no two running jobs have the same address, and none has one that a job of another app used within a
//!   minute;
//! - no plan sends a job to a host that accepts none, lacks its tags or has just refused its type.
//!
//! From two and a half minutes after the last fault on, exactly the wanted jobs run, on hosts that accept
//! them; fewer only if none of those hosts has memory left.

mod addresses;
mod host;
mod lives;
mod policy;
mod power;
mod scheduler;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use host_job::Event as JobEvent;
use kit_ids::{AppId, HostId, JobId};
use kit_units::{Bytes, Millicpu};
use placement::{Formation, FormationKey, Process, ProcessName};

use self::host::{Host, JobReport};
use self::scheduler::Scheduler;
use crate::{Environment, FaultPhase, Model, NodeClock, Random, Trace};

/// A host waits for up to a minute before a restart, a planner for half a minute, and the planner gives a
/// host a minute for its own restarts.
const FAULT_PHASE: FaultPhase = FaultPhase {
    first_fault: Duration::from_secs(5),
    duration: Duration::from_secs(240),
    recovery_time: Duration::from_secs(150),
    stable_time: Duration::from_secs(30),
    max_pause_ms: 25_000,
    time_factor: 1,
};

/// The process types of the app. For addresses each one counts as an app of its own.
const WEB: &str = "web";
const BIG: &str = "big";
const FAST: &str = "fast";
const DB: &str = "db";
const AGENT: &str = "agent";

#[derive(Clone, Debug)]
struct Order {
    job: JobId,
    process: ProcessName,
}

#[derive(Clone, Debug)]
enum Event {
    Round {
        scheduler: usize,
        boot: u64,
    },
    Plan {
        scheduler: usize,
        boot: u64,
        round: u64,
    },
    Ask {
        scheduler: usize,
        host: usize,
        round: u64,
    },
    Jobs {
        scheduler: usize,
        host: usize,
        round: u64,
        jobs: Vec<JobReport>,
    },
    Put {
        scheduler: usize,
        host: usize,
        order: Order,
    },
    Refused {
        scheduler: usize,
        host: usize,
        order: Order,
    },
    Stop {
        host: usize,
        job: JobId,
    },
    /// A host has synced a job to its disk.
    Synced {
        host: usize,
        boot: u64,
        job: JobId,
    },
    Begin {
        host: usize,
        boot: u64,
        job: JobId,
    },
    /// A host has synced its addresses to its disk.
    AddressesSynced {
        host: usize,
        boot: u64,
    },
    ProgramEnds {
        host: usize,
        program: u64,
    },
    Restart {
        host: usize,
        boot: u64,
        job: JobId,
        quick_ends: u32,
    },
    RestartIsDue {
        host: usize,
        boot: u64,
        job: JobId,
    },
    DaemonBack {
        host: usize,
        boot: u64,
    },
    /// A supervisor's report arrives a second time, late.
    RepeatedReport {
        host: usize,
        boot: u64,
        job: JobId,
        what: JobEvent,
    },
    RandomChange,
}

struct World {
    env: Environment<Event>,
    hosts: Vec<Host>,
    schedulers: Vec<Scheduler>,
    wanted: BTreeMap<&'static str, u32>,
    /// The last app that used each address, and when its job ended.
    address_history: BTreeMap<Ipv4Addr, (AppId, Duration)>,
    /// Counts jobs and programs to number them.
    names: u64,
}

/// Runs the model with one seed.
pub fn run(seed: u64, trace: &Trace) {
    World::new(seed, trace).run(FAULT_PHASE);
}

impl World {
    fn new(seed: u64, trace: &Trace) -> Self {
        let mut env = Environment::new(Random::new(seed), trace);
        let random = &mut env.random;
        let hosts = 3 + random.below(3);
        let mut world = Self {
            hosts: (0..hosts).map(|number| Host::new(number, random)).collect(),
            schedulers: (0..2).map(|_| Scheduler::new(random)).collect(),
            wanted: BTreeMap::new(),
            address_history: BTreeMap::new(),
            names: 0,
            env,
        };
        world.rescale();
        for scheduler in 0..2 {
            world.env.after(Duration::from_millis(100), Event::Round { scheduler, boot: 0 });
        }
        world.env.after(Duration::from_secs(3), Event::RandomChange);
        world
    }

    fn send(&mut self, from: usize, to: usize, message: &Event) {
        self.env.send(from, to, || message.clone());
    }

    fn scheduler_node(&self, scheduler: usize) -> usize {
        self.hosts.len() + scheduler
    }

    fn fresh_job(&mut self, host: usize) -> JobId {
        self.names += 1;
        format!("host{host}-{:05}", self.names).parse().expect("a job's id")
    }

    /// A program ends, a daemon is killed, a disk fills up, or the app is scaled.
    fn random_change(&mut self) {
        if self.env.faults_ended() {
            return;
        }
        let host = self.env.random.below(self.hosts.len());
        match self.env.random.below(10) {
            0 => self.rescale(),
            1 => self.kill_daemon(host),
            2 => self.hosts[host].disk_full = !self.hosts[host].disk_full,
            _ => {
                let programs: Vec<u64> = self.hosts[host].program_numbers();
                if let Some(program) = programs.get(self.env.random.below(programs.len())) {
                    self.program_ends(host, *program);
                }
            }
        }
        let pause = self.env.random.millis(200, 9000);
        self.env.after(pause, Event::RandomChange);
    }

    fn rescale(&mut self) {
        for process in [WEB, BIG, FAST, DB] {
            let count = u32::try_from(self.env.random.below(4)).unwrap_or_default();
            self.wanted.insert(process, count);
        }
        self.wanted.insert(AGENT, 1);
        self.env.note(format_args!("wanted: {:?}", self.wanted));
    }

    fn formation(&self) -> Formation {
        let wanted = |(name, count): (&&'static str, &u32)| {
            (ProcessName::from(*name), Process { count: *count, ..process(name) })
        };
        Formation { processes: self.wanted.iter().map(wanted).collect(), ..Formation::default() }
    }
}

impl Model for World {
    type Event = Event;

    fn env(&mut self) -> &mut Environment<Event> {
        &mut self.env
    }

    /// The nodes are the hosts, followed by the schedulers.
    fn nodes(&self) -> (usize, usize) {
        let nodes = self.hosts.len() + self.schedulers.len();
        (nodes, nodes)
    }

    fn clock(&mut self, machine: usize) -> &mut NodeClock {
        let hosts = self.hosts.len();
        match self.hosts.get_mut(machine) {
            Some(host) => &mut host.clock,
            None => &mut self.schedulers[machine - hosts].clock,
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Ask { host, .. } | Event::Put { host, .. } | Event::Stop { host, .. }
                if self.hosts[host].frozen =>
            {
                self.hosts[host].waiting.push(event);
            }
            Event::Jobs { scheduler, .. } | Event::Refused { scheduler, .. }
                if self.schedulers[scheduler].frozen => {}
            Event::Round { scheduler, boot } => self.round(scheduler, boot),
            Event::Plan { scheduler, boot, round } => self.plan(scheduler, boot, round),
            Event::Ask { scheduler, host, round } => self.list(scheduler, host, round),
            Event::Jobs { scheduler, host, round, jobs } => {
                self.handle_jobs(scheduler, host, round, jobs)
            }
            Event::Put { scheduler, host, order } => self.put(scheduler, host, order),
            Event::Refused { scheduler, host, order } => self.refused(scheduler, host, &order),
            Event::Stop { host, job } => self.stop(host, &job),
            Event::Synced { host, boot, job } => self.synced(host, boot, job),
            Event::Begin { host, boot, job } => self.begin(host, boot, &job),
            Event::AddressesSynced { host, boot } => self.addresses_synced(host, boot),
            Event::ProgramEnds { host, program } => self.program_ends(host, program),
            Event::Restart { host, boot, job, quick_ends } => {
                self.restart(host, boot, job, quick_ends);
            }
            Event::RestartIsDue { host, boot, job } => self.restart_is_due(host, boot, job),
            Event::DaemonBack { host, boot } => self.daemon_back(host, boot),
            Event::RepeatedReport { host, boot, job, what } => {
                self.repeated_report(host, boot, &job, what)
            }
            Event::RandomChange => self.random_change(),
        }
    }

    fn crash(&mut self, machine: usize) {
        match machine.checked_sub(self.hosts.len()) {
            None => self.power_cut(machine),
            Some(scheduler) => self.schedulers[scheduler].die(),
        }
    }

    fn freeze(&mut self, machine: usize) {
        match machine.checked_sub(self.hosts.len()) {
            None => self.hosts[machine].frozen = true,
            Some(scheduler) => self.schedulers[scheduler].frozen = true,
        }
    }

    fn thaw(&mut self, machine: usize) {
        match machine.checked_sub(self.hosts.len()) {
            None => self.wake(machine),
            Some(scheduler) => self.schedulers[scheduler].frozen = false,
        }
    }

    fn boot(&mut self, machine: usize) {
        let Some(scheduler) = machine.checked_sub(self.hosts.len()) else {
            return self.power_back(machine);
        };
        let found = &mut self.schedulers[scheduler];
        if !std::mem::replace(&mut found.up, true) {
            let boot = found.boot;
            self.env.after(Duration::ZERO, Event::Round { scheduler, boot });
        }
    }

    /// The first scheduler continues, the second one is stopped.
    fn on_faults_end(&mut self) {
        for host in &mut self.hosts {
            host.disk_full = false;
        }
        self.schedulers[1].die();
    }

    fn check_settled(&self) {
        for (name, count) in &self.wanted {
            let running: Vec<usize> = self.hosts.iter().map(|host| host.running(name)).collect();
            let wanted = *count as usize;
            let has_room = |host: &Host| host.takes(name) && host.has_room(name);
            if process(name).omni {
                for (host, running) in self.hosts.iter().zip(&running) {
                    let short = *running < wanted && !has_room(host);
                    assert!(*running == wanted || short, "{name}: {running:?}");
                }
            } else {
                let (all, full) = (running.iter().sum::<usize>(), !self.hosts.iter().any(has_room));
                assert!(
                    all == wanted || (all < wanted && full),
                    "{name}: {running:?}, not {wanted}"
                );
            }
            for (host, running) in self.hosts.iter().zip(running) {
                assert!(running == 0 || host.takes(name), "{name} on a host that does not take it");
            }
        }
    }
}

/// The settings of a process type.
fn process(name: &str) -> Process {
    let reservation =
        |mib, cpu| placement::Reservation { memory: Bytes::mib(mib), cpu: Millicpu(cpu) };
    let plain = Process { reservation: reservation(96, 50), ..Process::default() };
    match name {
        BIG => Process { reservation: reservation(400, 400), ..plain },
        FAST => Process { tags: BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]), ..plain },
        DB => Process { resurrect: true, ..plain },
        AGENT => Process { resurrect: true, omni: true, ..plain },
        _ => plain,
    }
}

fn key() -> FormationKey {
    let id = |text: &str| text.to_owned();
    FormationKey {
        app: id("0a000000-0000-4000-8000-000000000001").parse().expect("an app's id"),
        release: id("0b000000-0000-4000-8000-000000000001").parse().expect("a release's id"),
    }
}

fn host_id(number: usize) -> HostId {
    format!("host{number}").parse().expect("a host's id")
}
