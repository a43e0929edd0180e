//! The keys of the Compose Specification. Any other key is an error, unless it starts with `x-`.

use crate::Node;
use crate::report::Report;

const SERVICE: &str = "annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent \
    command configs container_name cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period \
    cpu_rt_runtime cpu_shares cpus cpuset credential_spec depends_on deploy develop \
    device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint env_file environment \
    expose extends external_links extra_hosts gpus group_add healthcheck hostname image init ipc \
    isolation label_file labels links logging mac_address mem_limit mem_reservation mem_swappiness \
    memswap_limit models network_mode networks oom_kill_disable oom_score_adj pid pids_limit \
    platform ports post_start pre_start pre_stop privileged profiles provider pull_policy \
    pull_refresh_after read_only restart runtime scale secrets security_opt shm_size stdin_open \
    stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits use_api_socket user \
    userns_mode uts volumes volumes_from working_dir";

/// The keys of the mapping at `path`, where lists are transparent. `None` allows any key.
fn allowed(path: &[&str]) -> Option<&'static str> {
    Some(match path {
        [] => "configs include models name networks secrets services version volumes",
        ["include"] => "env_file path project_directory",
        ["models", _] => "context_size model name runtime_flags",
        ["networks", _] => {
            "attachable driver driver_opts enable_ipv4 enable_ipv6 external internal ipam labels name"
        }
        ["networks", _, "ipam"] => "config driver options",
        ["networks", _, "ipam", "config"] => "aux_addresses gateway ip_range subnet",
        ["volumes", _] => "driver driver_opts external labels name",
        ["secrets", _] => {
            "driver driver_opts environment external file labels name template_driver"
        }
        ["configs", _] => "content environment external file labels name template_driver",
        ["networks" | "volumes" | "secrets" | "configs", _, "external"] => "name",
        ["services", _, rest @ ..] => return allowed_in_service(rest),
        _ => return None,
    })
}

fn allowed_in_service(path: &[&str]) -> Option<&'static str> {
    Some(match path {
        [] => SERVICE,
        ["blkio_config"] => {
            "device_read_bps device_read_iops device_write_bps device_write_iops weight weight_device"
        }
        ["build"] => {
            "additional_contexts args cache_from cache_to context dockerfile dockerfile_inline \
             entitlements extra_hosts isolation labels network no_cache no_cache_filter platforms \
             privileged provenance pull sbom secrets shm_size ssh tags target ulimits"
        }
        ["configs" | "secrets"] | ["build", "secrets"] => "gid mode source target uid",
        ["credential_spec"] => "config file registry",
        ["depends_on", _] => "condition required restart",
        ["deploy"] => {
            "endpoint_mode labels mode placement replicas resources restart_policy rollback_config \
             update_config"
        }
        ["deploy", "placement"] => "constraints max_replicas_per_node preferences",
        ["deploy", "resources"] => "limits reservations",
        ["deploy", "resources", "limits"] => "cpus memory pids",
        ["deploy", "resources", "reservations"] => "cpus devices generic_resources memory",
        ["deploy", "resources", "reservations", "devices"] => {
            "capabilities count device_ids driver options"
        }
        ["deploy", "restart_policy"] => "condition delay max_attempts window",
        ["deploy", "rollback_config" | "update_config"] => {
            "delay failure_action max_failure_ratio monitor order parallelism"
        }
        ["develop"] => "watch",
        ["develop", "watch"] => "action exec ignore include initial_sync path target",
        ["devices"] => "permissions source target",
        ["env_file"] => "format path required",
        ["extends"] => "file service",
        ["healthcheck"] => "disable interval retries start_interval start_period test timeout",
        ["logging"] => "driver options",
        ["networks", _] => {
            "aliases driver_opts gw_priority interface_name ipv4_address ipv6_address \
             link_local_ips mac_address priority"
        }
        ["ports"] => "app_protocol host_ip mode name protocol published target",
        ["post_start" | "pre_stop"] => "command environment privileged user working_dir",
        ["pre_start"] => "command environment image per_replica privileged user working_dir",
        ["provider"] => "options type",
        ["ulimits", _] | ["build", "ulimits", _] => "hard soft",
        ["volumes"] => "bind consistency image read_only source target tmpfs type volume",
        ["volumes", "bind"] => "create_host_path propagation recursive selinux",
        ["volumes", "image"] => "subpath",
        ["volumes", "tmpfs"] => "mode size",
        ["volumes", "volume"] => "labels nocopy subpath",
        _ => return None,
    })
}

/// Reports and removes unknown keys, and removes other programs' extensions.
pub(crate) fn check(node: &mut Node, path: &[&str], report: &mut Report) {
    node.items_mut().for_each(|item| check(item, path, report));
    let Some(entries) = node.as_map_mut() else { return };
    let allowed = allowed(path);
    entries.retain(|key, value| {
        match (path, allowed) {
            ([] | ["services" | "volumes" | "networks", _], _) if key == "x-flynn" => return true,
            (_, Some(_)) if key == "x-flynn" => {
                let message =
                    "x-flynn is allowed only at the top level, in a service or in a volume";
                report.error(&value.location, message);
                return false;
            }
            (_, Some(_)) if key.starts_with("x-") => return false,
            (_, Some(allowed)) if !allowed.split(' ').any(|known| known == key) => {
                report.error(&value.location, describe_unknown(key, value, path, allowed));
                return false;
            }
            (["services" | "volumes" | "networks" | "secrets" | "configs"], _) if !is_name(key) => {
                let message = format!("invalid name {key:?}: use only letters, digits, ., _ and -");
                report.error(&value.location, message);
            }
            _ => {}
        }
        if path == ["services"] {
            report.service = Some(key.clone());
        }
        check(value, &[path, &[key]].concat(), report);
        if path == ["services"] {
            report.service = None;
        }
        true
    });
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn describe_unknown(key: &str, value: &Node, path: &[&str], allowed: &str) -> String {
    let place =
        match path.strip_prefix(&["services"]).and_then(|path| path.get(1..)).unwrap_or(path) {
            [] => String::new(),
            parents => format!(" in {}", parents.join(".")),
        };
    let similar = (allowed.split(' '))
        .filter(|known| known.len().abs_diff(key.len()) <= 4)
        .map(|known| (strsim::osa_distance(&key.to_lowercase(), known), known))
        .filter(|(distance, known)| *distance <= known.len().div_ceil(4))
        .min();
    let hint = match similar {
        _ if path.is_empty() && value.get("image").or(value.get("build")).is_some() => {
            "move services below the key \"services\"".into()
        }
        Some((_, known)) => format!("did you mean {known:?}?"),
        None => "remove it, or check its indentation".into(),
    };
    format!("unknown key {key:?}{place}: {hint}")
}
