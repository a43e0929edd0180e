//! The disk space of a team's server, and the options that decide about its growth.

use fixture::FakeStorage;

use crate::demo::Demo;

const GB: u64 = 1 << 30;

#[tokio::test]
async fn space_is_shown_on_a_terminal_and_growth_can_be_turned_off() {
    let mut demo = Demo::start().await;
    let (name, _provider) = demo.team_server("default", "17").await;
    let storage = FakeStorage::start(&demo, &demo.host, "host0");
    storage.add_volume(&demo, &name, 2 * GB).await;
    storage.set_used(&name, GB / 2);
    demo.add_database("demo", "postgres").await;
    let header = "NAME TEAM PROVIDER VERSION KIND MEMORY DISK REPLICAS DATABASES";
    assert_eq!(demo.succeeds("resource servers").await.rows()[0], header);

    demo.user.environment.prints_to_terminal = true;
    demo.user.environment.columns = Some(200);
    let check = async |columns: &str, growth: &str| {
        let listed = demo.succeeds("resource servers").await.rows();
        assert!(listed[1].contains(&format!(" 2GB 512MB 896MB {columns} ")), "{listed:?}");
        let info = demo.succeeds("-a demo pg info").await.rows();
        let line = format!("Server Disk: 2GB, 512MB used, 896MB free; {growth}");
        assert!(info.contains(&line), "{info:?}");
    };
    check("102GB (host)", "grows up to 102GB, limited by the free space of its hosts").await;
    demo.succeeds("quota set --team default disk=2GB").await;
    check("2GB (quota)", "cannot grow, limited by the team's database disk quota").await;
    let resized = demo.succeeds("resource resize default-postgres-17 --no-grow").await;
    assert!(resized.err.contains("disk: 2GB (fixed)"), "{resized:?}");
    check("fixed", "fixed size").await;

    demo.fails("resource resize default-postgres-17 --grow --no-grow", "cannot be used with").await;
    demo.fails("-a demo resource add postgres --as OTHER --grow", "flynn resource resize").await;
}
