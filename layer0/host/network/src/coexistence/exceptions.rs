//! The chains that let jobs' packets pass a default-deny iptables firewall. Pure.
//!
//! They are called just before the firewall's default, so its explicit rules still apply. They
//! accept only packets that the host's own table filters.

use std::fmt::Write as _;

use super::Traffic;
use super::tables::{Hook, Table, unconditional_target};

/// The input for `iptables-restore --noflush` that adds, repairs or, without `traffic`, removes the
/// chains. None if `listing`, the output of `iptables -S`, needs no change.
pub(super) fn changes(listing: &str, bridge: &str, traffic: Option<&Traffic>) -> Option<String> {
    let mut script = String::new();
    for (hook, base) in [(Hook::Input, "INPUT"), (Hook::Forward, "FORWARD")] {
        let mut table = Table::from_iptables(listing);
        let name = format!("{bridge}-{}", base.to_lowercase());
        let jump = format!("-j {name}");
        let own = table.chains.remove(&name).map(|chain| chain.rules);
        let Some(mut chain) = table.chains.remove(base) else { continue };
        let jumps = chain.rules.iter().enumerate().filter(|(_, rule)| **rule == jump);
        let jumps: Vec<usize> = jumps.map(|(index, _)| index).collect();
        chain.rules.retain(|rule| *rule != jump);
        let wanted = traffic.and_then(|traffic| {
            let barrier = table.barrier(&chain, traffic.network)?;
            // These chains of ufw would log the packets as blocked.
            let is_late = |rule: &String| {
                unconditional_target(rule).is_some_and(|target| target.starts_with("ufw-after-"))
            };
            let index = chain.rules[..barrier].iter().position(is_late).unwrap_or(barrier);
            Some((index, rules(hook, bridge, traffic)))
        });
        let (index, rules) = wanted.unzip();
        if own == rules && jumps == index.as_slice() {
            continue;
        }
        // Declaring a chain creates or empties it.
        let _ = writeln!(script, ":{name} - [0:0]");
        script += &format!("-D {base} {jump}\n").repeat(jumps.len());
        for rule in rules.iter().flatten() {
            let _ = writeln!(script, "-A {name} {rule}");
        }
        let _ = match index {
            None => writeln!(script, "-X {name}"),
            Some(index) if index == chain.rules.len() => writeln!(script, "-A {base} {jump}"),
            Some(index) => writeln!(script, "-I {base} {} {jump}", index + 1),
        };
    }
    (!script.is_empty()).then(|| format!("*filter\n{script}COMMIT\n"))
}

/// The rules are spelled as `iptables -S` prints them, so that they can be compared.
fn rules(hook: Hook, bridge: &str, traffic: &Traffic) -> Vec<String> {
    let mut matches = vec![format!("-i {bridge}")];
    match hook {
        Hook::Forward => matches.push(format!("-o {bridge}")),
        Hook::Input => {
            matches.extend(traffic.tunnel.iter().map(|device| format!("-i {device}")));
            // The MTU probe uses ICMP.
            matches.extend(traffic.wireguard.iter().map(|device| format!("-i {device} -p icmp")));
            let routed = traffic.network.filter(|_| traffic.is_routed);
            matches.extend(routed.map(|network| format!("-s {network}")));
            let port = |(protocol, port)| format!("-p {protocol} -m {protocol} --dport {port}");
            matches.extend(traffic.ports.iter().copied().map(port));
        }
    }
    matches.into_iter().map(|condition| format!("{condition} -j ACCEPT")).collect()
}
