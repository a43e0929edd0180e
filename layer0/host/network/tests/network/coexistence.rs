//! Jobs beside the real iptables and nftables rules of other programs.

use host_api::ConflictKind;
use host_network::{Config, Network, Partition};

use crate::world::{
    BRIDGE, HOST, PEER, STRANGER, attach, in_a_world, inside, output_of, reaches, run_program,
    serve, serve_inside,
};

fn iptables(arguments: &str) {
    run_program("iptables", arguments);
}

#[test]
fn a_default_deny_iptables_is_opened_for_jobs_and_members_only() {
    in_a_world(async |world| {
        let network = world.network().await;
        let job = attach(&network, "web", Partition::User).await;
        serve(BRIDGE, 53);
        serve(HOST, 1113);
        serve_inside(&world.outside(), STRANGER, &[80, 25]);
        let job_reaches = |to, port, expected| {
            assert_eq!(inside(&job.netns, move || reaches(None, to, port, expected)), expected);
        };
        let api_is_reached = |from, expected| {
            let connect = move || reaches(Some(from), HOST, 1113, expected);
            assert_eq!(inside(&world.outside(), connect), expected, "{from}");
        };
        network.keep_exceptions().await;
        iptables("-P FORWARD DROP");
        iptables("-A FORWARD -p tcp --dport 25 -j DROP");
        iptables("-A INPUT -j DROP");
        let before = output_of("iptables", &["-S"]);
        job_reaches(BRIDGE, 53, false);
        job_reaches(STRANGER, 80, false);
        api_is_reached(PEER, false);

        network.keep_exceptions().await;
        job_reaches(BRIDGE, 53, true);
        job_reaches(STRANGER, 80, true);
        job_reaches(STRANGER, 25, false);
        api_is_reached(PEER, true);
        api_is_reached(STRANGER, false);
        assert_eq!(network.conflicts(None, &[]).await, []);

        // Rewriting the rules would change their handles.
        let rules = || output_of("nft", &["-a", "-s", "list", "table", "ip", "filter"]);
        let settled = rules();
        network.keep_exceptions().await;
        assert_eq!(rules(), settled);
        iptables("-I INPUT -j DROP");
        network.keep_exceptions().await;
        job_reaches(BRIDGE, 53, true);
        iptables("-D INPUT -j DROP");

        network.teardown().await.unwrap();
        assert_eq!(output_of("iptables", &["-S"]), before);
    });
}

#[test]
fn a_cluster_in_tailscales_address_space_keeps_working() {
    in_a_world(async |world| {
        let config = Config { overlay_network: "100.100.0.0/16".parse().ok(), ..world.config() };
        let network = Network::open(config).await.unwrap();
        network.configure("100.100.7.1/24".parse().unwrap(), 1450).await.unwrap();
        let job = attach(&network, "web", Partition::User).await;
        let gateway = job.gateway;
        serve(gateway, 53);
        iptables("-N ts-input");
        iptables("-A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP");
        iptables("-I INPUT -j ts-input");
        assert!(!inside(&job.netns, move || reaches(None, gateway, 53, false)));
        network.keep_exceptions().await;
        assert!(inside(&job.netns, move || reaches(None, gateway, 53, true)));

        assert_eq!(network.conflicts(None, &[80]).await, []);
        run_program("ip", "route add 100.100.100.100 dev ext0 table 52");
        let [overlap] = &network.conflicts(None, &[80]).await[..] else { panic!("no overlap") };
        assert_eq!(
            overlap.message,
            "the job network 100.100.0.0/16 overlaps 100.100.100.100 on ext0"
        );
    });
}

#[test]
fn the_printed_commands_open_a_default_deny_nftables_table() {
    in_a_world(async |world| {
        let network = world.network().await;
        let job = attach(&network, "web", Partition::User).await;
        serve(BRIDGE, 53);
        serve(HOST, 80);
        serve_inside(&world.outside(), STRANGER, &[80]);
        run_program("nft", "add table inet filter");
        for hook in ["input", "forward"] {
            let base = format!("type filter hook {hook} priority 0; policy drop;");
            run_program("nft", &format!("add chain inet filter {hook} {{ {base} }}"));
        }
        let found = network.conflicts(None, &[80, 443]).await;
        let kinds: Vec<_> = found.iter().map(|conflict| conflict.kind).collect();
        assert_eq!(kinds, [ConflictKind::JobsBlocked, ConflictKind::PortsClosed]);
        for command in found.iter().flat_map(|conflict| &conflict.commands) {
            output_of("sh", &["-c", command]);
        }
        assert_eq!(network.conflicts(None, &[80, 443]).await, []);
        assert!(inside(&job.netns, || reaches(None, BRIDGE, 53, true)));
        assert!(inside(&job.netns, || reaches(None, STRANGER, 80, true)));
        assert!(inside(&world.outside(), || reaches(None, HOST, 80, true)));
    });
}
