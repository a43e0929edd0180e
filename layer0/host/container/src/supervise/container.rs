//! Creates the container of a job, from its description to the start of init. Everything that needs
//! the host's root happens here, in a private mount namespace.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use kit_units::Bytes;
use rustix::fs::{CWD, MemfdFlags, SealFlags};
use rustix::mount::{
    MountFlags, MountPropagationFlags, OpenTreeFlags, UnmountFlags, mount, mount_change, open_tree,
    unmount,
};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

use crate::cgroup::{Cgroups, JobCgroup, JoinHandle, OomWatch, rules};
use crate::container::{
    Copies, IdMap, Identity, InRoot, Overlay, bind_mount, config_mount, mount_overlay,
    mount_volumes_and_files, populate_dev, prepare_volume, write_maps,
};
use crate::error::{SetupError, Step};
use crate::init::{Capabilities, CgroupMount, Channel, INIT, InitConfig, ToInit};
use crate::protocol::{CgroupSpec, JobSpec, NetworkSpec};
use crate::sys::{self, ATTR_RDONLY, Cloned};

/// How long a failed start waits for the processes in its cgroups to end.
const CLEAN_UP: Duration = Duration::from_secs(2);

/// A job's container, whose init is starting.
pub(super) struct Container {
    pub(super) channel: Channel,
    pub(super) init_pid: u32,
    pub(super) pidfd: OwnedFd,
    pub(super) cgroup: JobCgroup,
    pub(super) oom: Option<OomWatch>,
    /// To the process that runs commands of health checks.
    pub(super) checks: Option<Channel>,
    /// Resources that cannot be limited on this machine.
    pub(super) unlimited: Vec<&'static str>,
    /// Why connections to localhost are not redirected to the router, if that failed.
    pub(super) redirect_error: Option<io::Error>,
    /// The files whose new content was not copied, because a job has changed them.
    pub(super) skipped: Vec<String>,
}

/// Creates the container; on failure nothing is left.
pub(super) fn start(spec: &JobSpec) -> Result<Container, SetupError> {
    let capabilities = Capabilities::parse(&spec.capabilities)
        .map_err(|error| SetupError::because("reading capabilities", &error.to_string()))?;
    let trees = Cgroups::detect().step("finding control groups")?;
    let place = &spec.cgroup;
    let cgroup = trees.create(place, &rules(&spec.devices)).step("creating control groups");
    let started = cgroup.and_then(|cgroup| start_in(spec, capabilities, &trees, cgroup));
    if started.is_err()
        && let Ok(job) = trees.job(&place.prefix, &place.partition, &place.name)
    {
        // The next daemon removes what remains; the error of the start is returned.
        let _ = job.kill().and_then(|()| job.remove(CLEAN_UP));
    }
    started
}

fn start_in(
    spec: &JobSpec,
    capabilities: Capabilities,
    trees: &Cgroups,
    cgroup: JobCgroup,
) -> Result<Container, SetupError> {
    // Must come before the mount namespace changes, because only mounts of the own namespace can be
    // copied.
    let program = own_program().step("opening init")?;
    // After a failure, the job runs with the machine's profiles. The daemon reports that.
    let _ = crate::apparmor::enter();
    private_mounts().step("creating a mount namespace")?;
    let (channel, theirs) = Channel::pair().step("making a channel")?;
    let groups = cgroup.join_handle().step("opening control groups")?;
    let network = HostNetwork::switch_to(&spec.network)?;
    let mut first = FirstProcess::clone(spec, &program, channel, theirs, &groups)?;
    // Init starts while its root is built, and waits for it.
    first.go().step("starting init")?;
    let (root, identity, skipped) = build_root(spec, &first)?;
    network.switch_back()?;
    let config =
        InitConfig { cgroups: cgroup_views(trees), ..init_config(spec, identity, capabilities) };
    first
        .channel
        .send(&ToInit::Config(Box::new(config)), &[root.as_fd()])
        .step("configuring init")?;
    let oom = cgroup.oom_watch().step("watching for OOM events")?;
    let redirect_error = spec.router.as_ref().and_then(|to| cgroup.redirect_to_router(to).err());
    let (channel, init_pid, pidfd) = first.release();
    let unlimited = trees.missing_limits();
    Ok(Container {
        channel,
        init_pid,
        pidfd,
        cgroup,
        oom,
        checks: None,
        unlimited,
        redirect_error,
        skipped,
    })
}

/// A descriptor of this program that a job cannot write through, not even as the host's root: a
/// read-only mount of the file, whose pages stay shared, or else a sealed copy.
pub(crate) fn own_program() -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    if let Ok(tree) = open_tree(CWD, "/proc/self/exe", flags)
        && sys::set_mount_attributes(tree.as_fd(), ATTR_RDONLY, None, false).is_ok()
    {
        return Ok(tree);
    }
    let copy =
        rustix::fs::memfd_create("flynn-init", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let mut copy = File::from(copy);
    io::copy(&mut File::open("/proc/self/exe")?, &mut copy)?;
    let seals = SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE;
    rustix::fs::fcntl_add_seals(&copy, seals)?;
    Ok(copy.into())
}

fn private_mounts() -> io::Result<()> {
    // SAFETY: only the view of mounts changes, no descriptor table.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
    Ok(mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?)
}

/// The host's network namespace, while the supervisor is in the job's: init and sysfs are created
/// there, so that they belong to the job's network.
struct HostNetwork(Option<OwnedFd>);

impl HostNetwork {
    fn switch_to(network: &NetworkSpec) -> Result<Self, SetupError> {
        let NetworkSpec::Namespace(path) = network else { return Ok(Self(None)) };
        let host = File::open("/proc/self/ns/net").step("remembering the network")?;
        let target =
            File::open(path).step_with(|| format!("opening network {}", path.display()))?;
        move_into_link_name_space(target.as_fd(), Some(LinkNameSpaceType::Network))
            .step_with(|| format!("entering network {}", path.display()))?;
        Ok(Self(Some(host.into())))
    }

    fn switch_back(&self) -> Result<(), SetupError> {
        let Some(host) = &self.0 else { return Ok(()) };
        move_into_link_name_space(host.as_fd(), Some(LinkNameSpaceType::Network))
            .step("leaving the network")
    }
}

/// The cloned process that becomes init. It is killed if this is dropped before it is released.
struct FirstProcess {
    pid: u32,
    guard: KillOnDrop,
    pidfd: OwnedFd,
    channel: Channel,
    start: Option<io::PipeWriter>,
    namespace: Option<OwnedFd>,
    base: u32,
}

impl FirstProcess {
    fn clone(
        spec: &JobSpec,
        program: &OwnedFd,
        channel: Channel,
        theirs: Channel,
        groups: &JoinHandle,
    ) -> Result<Self, SetupError> {
        let (wait, start) = io::pipe().step("making a pipe")?;
        let mut flags = libc::CLONE_NEWIPC | libc::CLONE_NEWUTS;
        if !spec.host_pid_namespace {
            flags |= libc::CLONE_NEWPID;
        }
        if spec.user_namespace.is_some() {
            flags |= libc::CLONE_NEWUSER;
        }
        match clone_as_owner(spec, flags as u64, groups).step("making namespaces")? {
            Cloned::Child => {
                drop((channel, start));
                become_init(spec.user_namespace.is_some(), wait, program, &theirs, groups)
            }
            Cloned::Parent(pid, pidfd) => {
                drop((theirs, wait));
                let mut first = Self {
                    pid,
                    guard: KillOnDrop(Some(pid)),
                    pidfd,
                    channel,
                    start: Some(start),
                    namespace: None,
                    base: 0,
                };
                set_oom_score(pid, &spec.cgroup).step("setting the OOM score")?;
                if let Some(range) = spec.user_namespace {
                    write_maps(pid, range).step("writing the id maps")?;
                    let namespace = File::open(format!("/proc/{pid}/ns/user"));
                    first.namespace = Some(namespace.step("opening the user namespace")?.into());
                    first.base = range.base;
                }
                Ok(first)
            }
        }
    }

    fn ids(&self) -> IdMap<'_> {
        match &self.namespace {
            Some(namespace) => IdMap::new(namespace.as_fd(), self.base),
            None => IdMap::HOST,
        }
    }

    fn go(&mut self) -> io::Result<()> {
        self.start.take().map_or(Ok(()), |mut start| start.write_all(&[1]))
    }

    /// Hands the process over to the supervisor's loop, which watches it from now on.
    fn release(mut self) -> (Channel, u32, OwnedFd) {
        self.guard.0 = None;
        (self.channel, self.pid, self.pidfd)
    }
}

/// Kills and reaps a process when dropped.
struct KillOnDrop(Option<u32>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(pid) = self.0 {
            let _ = sys::kill(pid as i32, libc::SIGKILL);
            sys::wait_for(pid as i32);
        }
    }
}

/// Sets the order in which the kernel kills when the machine has no memory left: builds, apps, the
/// dashboard and the machine's other processes, the platform's jobs, and last the daemon and the
/// supervisors. A difference of 1000 outweighs any difference in size.
pub(crate) fn set_oom_score(pid: u32, cgroup: &CgroupSpec) -> io::Result<()> {
    let score = match cgroup.partition.as_str() {
        "system" => {
            // The caller has the daemon's score, which is -900 under systemd.
            let own = std::fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
            own.trim().parse::<i32>().map_or(0, |own| (own + 100).min(0))
        }
        "user" => 200,
        _ if cgroup.is_confined => 0,
        _ => 1000,
    };
    match std::fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string()) {
        // A host that is a container itself may not go below the value that it was given.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        done => done,
    }
}

/// Clones with the first id of the app's range as effective user. That user then owns the user
/// namespace, and per-user limits (inotify and others) are counted for the app instead of root.
/// Creating the process in a cgroup needs the capabilities of root again.
fn clone_as_owner(spec: &JobSpec, flags: u64, groups: &JoinHandle) -> io::Result<Cloned> {
    let group = groups.unified();
    let Some(range) = spec.user_namespace else { return sys::clone3(flags, group) };
    sys::set_effective_uid(range.base)?;
    let cloned = sys::use_all_capabilities().and_then(|()| sys::clone3(flags, group));
    if matches!(cloned, Ok(Cloned::Child)) {
        return cloned;
    }
    sys::set_effective_uid(0)?;
    match cloned {
        // Some distributions allow only privileged users to create user namespaces.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => sys::clone3(flags, group),
        other => other,
    }
}

/// Runs in the child: joins the cgroups, waits for the id maps, becomes root of its namespace and
/// executes init.
fn become_init(
    mapped: bool,
    mut wait: io::PipeReader,
    program: &OwnedFd,
    channel: &Channel,
    groups: &JoinHandle,
) -> ! {
    let mut attempt = || -> io::Result<io::Error> {
        sys::die_with_parent()?;
        groups.join()?;
        wait.read_exact(&mut [0])?;
        if mapped {
            sys::become_user(0, 0, &[])?;
        }
        // SAFETY: only the view of mounts changes, no descriptor table.
        unsafe { unshare_unsafe(UnshareFlags::NEWNS) }?;
        sys::keep_across_exec(channel)?;
        let number = channel.as_fd().as_raw_fd().to_string();
        let args = [c"flynn-init".to_owned(), CString::new(INIT)?, CString::new(number)?];
        Ok(sys::exec_descriptor(program.as_fd(), &args, &[]))
    };
    // The supervisor notices a failure because the channel closes.
    let _ = attempt();
    sys::exit_now(70)
}

/// Builds the complete root as one detached mount. It also returns the skipped copies.
fn build_root(
    spec: &JobSpec,
    first: &FirstProcess,
) -> Result<(OwnedFd, Identity, Vec<String>), SetupError> {
    let ids = first.ids();
    let overlay = Overlay {
        layers: &spec.layers,
        scratch: &spec.scratch_dir,
        layer_method: spec.layer_method,
        ids,
    };
    let path = mount_overlay(&overlay)?;
    let root = InRoot::open(&path, ids)?;
    root.plain_dir("proc")?;
    mount_sysfs(&root.plain_dir("sys")?)?;
    populate_dev(&root.plain_dir("dev")?, &spec.devices, ids)?;
    spec.mounts.iter().try_for_each(|mount| config_mount(&root, mount, ids))?;
    let identity = Identity::resolve(spec, &root)?;
    if !spec.working_dir.is_empty() {
        root.make_dir(&spec.working_dir)?;
    }
    let mut skipped = Vec::new();
    // Nothing is copied after a volume is mounted: other jobs could change the source of the copy.
    for volume in &spec.volumes {
        let is_shared = spec.shared_volumes.contains(&volume.target);
        let copies = Copies::new(spec, volume);
        skipped.extend(prepare_volume(
            &root,
            (volume, is_shared),
            copies.as_ref(),
            ids,
            &identity,
        )?);
    }
    mount_volumes_and_files(&root, spec, ids, &identity)?;
    spec.bind_files.iter().try_for_each(|file| bind_mount(&root, file, ids))?;
    Ok((detach(&path)?, identity, skipped))
}

/// Mounts a read-only /sys of the job's network, in which the supervisor is at this moment.
fn mount_sysfs(place: &Path) -> Result<(), SetupError> {
    let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("sysfs", place, "sysfs", flags, None).step("mounting /sys")
}

/// A detached copy of the mounts at `path`. The attached ones are removed with the others once the
/// program runs ([`forget_mounts`]), because unmounting takes time.
fn detach(path: &Path) -> Result<OwnedFd, SetupError> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, path, flags).step("detaching the root")
}

/// Unmounts what was copied with the daemon's mount namespace. Otherwise the supervisor would keep
/// all layers mounted at that time busy for as long as its job runs.
pub(super) fn forget_mounts(job_dir: &Path) {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    // Later mounts can be on top of earlier ones.
    for point in points.collect::<Vec<_>>().into_iter().rev() {
        let needed =
            ["/proc", "/sys", "/dev"].iter().any(|kept| Path::new(point).starts_with(kept));
        if !needed && !job_dir.starts_with(point) {
            // Already unmounted with its parent, or its path contains escapes and it stays.
            let _ = unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        }
    }
}

/// The configuration of the job's processes, without its cgroup mounts.
pub(crate) fn init_config(
    spec: &JobSpec,
    identity: Identity,
    capabilities: Capabilities,
) -> InitConfig {
    let mut env = spec.env.clone();
    env.extend(identity.home.map(|home| ("HOME".to_owned(), home)));
    InitConfig {
        has_user_namespace: spec.user_namespace.is_some(),
        hostname: hostname(&spec.hostname).to_owned(),
        cgroups: Vec::new(),
        writeable_cgroups: spec.writeable_cgroups,
        masked_paths: spec.masked_paths.clone(),
        readonly_paths: spec.readonly_paths.clone(),
        // Its contents count as the job's memory, so it gets at most half of the limit.
        shared_memory: Bytes(spec.cgroup.memory.0 / 2),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        uid: identity.uid,
        gid: identity.gid,
        groups: identity.groups,
        args: spec.args.clone(),
        env,
        working_dir: spec.working_dir.clone(),
        rlimits: spec.rlimits,
        capabilities,
        has_command_checks: spec.has_command_checks(),
    }
}

/// The name, cut to the kernel's maximum length.
fn hostname(name: &str) -> &str {
    let cut = (0..=name.len().min(64)).rev().find(|at| name.is_char_boundary(*at));
    &name[..cut.unwrap_or(0)]
}

/// The cgroup mounts of a job: v1 controllers by name, and the v2 tree as `unified` or alone.
fn cgroup_views(trees: &Cgroups) -> Vec<CgroupMount> {
    let mut views: Vec<_> = trees
        .v1
        .iter()
        .flat_map(|hierarchy| {
            let all = hierarchy.controllers.join(",");
            hierarchy.controllers.iter().map(move |name| (name.clone(), all.clone()))
        })
        .map(|(name, controllers)| CgroupMount { name, controllers })
        .collect();
    if trees.unified.is_some() {
        let name = if views.is_empty() { String::new() } else { "unified".to_owned() };
        views.push(CgroupMount { name, controllers: String::new() });
    }
    views
}
