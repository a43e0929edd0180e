//! A host: its disk, its capacity and the jobs it accepts. Job states are in `lives`, addresses in
//! `addresses`, power loss and restarts in `power`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use host_job::{
    AddressPool, Change, Event as JobEvent, JobState, Ledger, Reservation, Restart, TokenCheck,
};
use kit_clock::Wall;
use kit_ids::JobId;
use kit_units::{Bytes, Millicpu};
use placement::ProcessName;

use super::{Event, FAST, Order, WEB, World, process};
use crate::{Disk, NodeClock, Random};

/// A job as stored on the host's disk.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) process: ProcessName,
    pub(super) life: JobState,
    pub(super) created: Wall,
    /// Its restart count, or with `resurrect` its predecessors that ended soon after their start.
    pub(super) restarts: u32,
    /// The restart that its policy has asked for.
    pub(super) pending: Option<Restart>,
    pub(super) predecessor: Option<JobId>,
    /// The first job of its chain of predecessors.
    pub(super) root: JobId,
}

/// A job as reported to schedulers.
#[derive(Clone, Debug)]
pub(super) struct JobReport {
    pub(super) id: JobId,
    pub(super) process: ProcessName,
    pub(super) life: JobState,
    pub(super) created: Wall,
    pub(super) predecessor: Option<JobId>,
    pub(super) awaits_restart: bool,
}

/// A running program. It continues when the daemon dies.
#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) number: u64,
    pub(super) process: ProcessName,
    pub(super) root: JobId,
    pub(super) ip: Ipv4Addr,
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) powered: bool,
    /// Whether the daemon runs.
    pub(super) up: bool,
    pub(super) frozen: bool,
    pub(super) waiting: Vec<Event>,
    /// The number of times the daemon was restarted.
    pub(super) boot: u64,
    pub(super) clock: NodeClock,
    /// Refuses all new jobs.
    pub(super) disk_full: bool,
    /// Refuses all jobs of type `web`.
    refuses_web: bool,
    pub(super) ssd: bool,
    pub(super) ledger: Ledger,
    pub(super) disk: Disk<BTreeMap<JobId, Record>>,
    pub(super) programs: BTreeMap<JobId, Program>,
    /// The addresses in the daemon's memory.
    pub(super) addresses: AddressPool,
    pub(super) addresses_on_disk: Disk<AddressPool>,
    /// The jobs' network devices in the kernel, which remain without the daemon.
    pub(super) links: BTreeSet<JobId>,
    /// A new daemon is recording the exits that it has found.
    pub(super) is_adopting: bool,
    /// What discoverd says about its restart token.
    pub(super) token: TokenCheck,
    /// The roots of the jobs with a policy whose stop it has acknowledged.
    pub(super) stopped_lineages: BTreeSet<JobId>,
}

impl Host {
    /// The first hosts have the tag; the third may refuse a process type.
    pub(super) fn new(number: usize, random: &mut Random) -> Self {
        Self {
            powered: true,
            up: true,
            frozen: false,
            waiting: Vec::new(),
            boot: 0,
            clock: NodeClock::new(random),
            disk_full: false,
            refuses_web: number == 2 && random.chance(50),
            ssd: number < 2,
            ledger: Ledger::new(capacity()),
            disk: Disk::default(),
            programs: BTreeMap::new(),
            addresses: AddressPool::default(),
            addresses_on_disk: Disk::default(),
            links: BTreeSet::new(),
            is_adopting: false,
            token: TokenCheck::Missing,
            stopped_lineages: BTreeSet::new(),
        }
    }

    pub(super) fn running(&self, process: &str) -> usize {
        self.programs.values().filter(|program| program.process.as_str() == process).count()
    }

    pub(super) fn program_numbers(&self) -> Vec<u64> {
        self.programs.values().map(|program| program.number).collect()
    }

    /// Whether jobs of this process type may run here.
    pub(super) fn takes(&self, process: &str) -> bool {
        (process != FAST || self.ssd) && (process != WEB || !self.refuses_web)
    }

    /// Whether one more job of this process type would fit.
    pub(super) fn has_room(&self, process: &str) -> bool {
        let wanted = reservation(&process.into()).memory;
        self.ledger.reserved().memory.0 + wanted.0 <= capacity().memory.0
    }

    pub(super) fn jobs(&self) -> BTreeMap<JobId, Record> {
        self.disk.read().clone()
    }

    /// Applies an event to a job's state. An ended job does not change.
    pub(super) fn report(&mut self, job: &JobId, what: JobEvent, now: Wall) -> Change {
        let mut jobs = self.jobs();
        let Some(record) = jobs.get_mut(job) else { return Change::Nothing };
        let before = record.life.clone();
        let change = record.life.handle(what, now);
        record.life.check_invariants();
        assert!(!before.status.has_ended() || record.life == before, "{job} had ended: {record:?}");
        self.disk.write(jobs);
        change
    }

    /// The programs never reserve more memory than the capacity, and no job runs beside its successor.
    pub(super) fn check(&self) {
        self.ledger.check_invariants();
        let held = self.programs.values().map(|program| reservation(&program.process).memory.0);
        let held = held.sum::<u64>();
        assert!(held <= capacity().memory.0, "{held} bytes are held");
        let mut roots: Vec<&JobId> = self.programs.values().map(|program| &program.root).collect();
        roots.sort();
        let twice = roots.windows(2).find(|pair| pair[0] == pair[1]);
        assert_eq!(twice, None, "a job runs beside its successor");
        // While the daemon is down, a program may end without its job's state changing; the reverse must not
        // happen.
        let has_ended = |job: &&JobId| {
            self.disk.read().get(*job).is_some_and(|record| record.life.status.has_ended())
        };
        assert_eq!(self.programs.keys().find(has_ended), None, "a job runs that has ended");
    }
}

/// Memory for two jobs of type `big` and some others, and a processor that all share.
pub(super) fn capacity() -> Reservation {
    Reservation { memory: Bytes::mib(1300), cpu: Millicpu(1100) }
}

pub(super) fn reservation(name: &ProcessName) -> Reservation {
    let placement::Reservation { memory, cpu } = process(name.as_str()).reservation;
    Reservation { memory, cpu }
}

impl World {
    pub(super) fn list(&mut self, scheduler: usize, host: usize, round: u64) {
        let found = &self.hosts[host];
        if !found.up {
            return;
        }
        let listed = |(id, record): (&JobId, &Record)| JobReport {
            id: id.clone(),
            process: record.process.clone(),
            life: record.life.clone(),
            created: record.created,
            predecessor: record.predecessor.clone(),
            awaits_restart: record.pending.is_some(),
        };
        let jobs = found.disk.read().iter().map(listed).collect();
        let to = self.scheduler_node(scheduler);
        self.send(host, to, &Event::Jobs { scheduler, host, round, jobs });
    }

    /// Accepts or refuses a job.
    pub(super) fn put(&mut self, scheduler: usize, number: usize, order: Order) {
        let host = &mut self.hosts[number];
        if !host.up || host.disk.read().contains_key(&order.job) {
            return;
        }
        let refuses = host.disk_full || (host.refuses_web && order.process.as_str() == WEB);
        let wanted = reservation(&order.process);
        if refuses || host.ledger.reserve(&order.job, wanted).is_err() {
            let to = self.scheduler_node(scheduler);
            return self.send(number, to, &Event::Refused { scheduler, host: number, order });
        }
        let root = order.job.clone();
        self.admit(number, order, None, root, 0);
    }

    /// A job starts only after it is on the disk.
    pub(super) fn admit(
        &mut self,
        number: usize,
        order: Order,
        predecessor: Option<JobId>,
        root: JobId,
        restarts: u32,
    ) {
        let (now, takes) = (self.env.now(), self.env.random.millis(1, 200));
        let host = &mut self.hosts[number];
        let Order { job, process } = order;
        let created = host.clock.wall(now);
        let life = JobState::default();
        let record = Record { process, life, created, restarts, pending: None, predecessor, root };
        self.env.note(format_args!("host {number} takes {job}: {record:?}"));
        let mut jobs = host.jobs();
        jobs.insert(job.clone(), record);
        host.disk.write(jobs);
        let boot = host.boot;
        self.env.after(takes, Event::Synced { host: number, boot, job });
    }
}

impl Host {
    pub(super) fn has_successor(&self, job: &JobId) -> bool {
        self.disk.read().values().any(|other| other.predecessor.as_ref() == Some(job))
    }
}
