//! `flynn clone`.

use fixture::{FakeBackups, On};

use crate::compose::Setup;
use crate::demo::Demo;

#[tokio::test]
async fn a_clone_gets_its_own_database_and_data_only_on_request() {
    let mut demo = Demo::running().await;
    let _backups = FakeBackups::start_incremental(&demo).await;
    demo.succeeds("-a demo resource add postgres").await;
    demo.succeeds("-a demo env set STRIPE_SECRET_KEY=sk_live_1").await;
    demo.succeeds("-a demo scale worker=1").await;
    let postgres = demo.provider("postgres");
    let database =
        async |app: &str| postgres.connect(&demo.env(app).await["DATABASE_URL"]).unwrap();
    let original = database("demo").await.id;
    postgres.set_data(&original, b"orders");

    for (name, options, word, data, workers) in [
        ("empty", "", "without", "", 0),
        ("full", "--with-data --with workers", "with", "orders", 1),
    ] {
        let output = demo.succeeds(&format!("-a demo clone {name} {options}")).await;
        assert_eq!(output.out, format!("Cloned the app demo as {name}, {word} its data.\n"));
        assert!(output.err.contains("STRIPE_SECRET_KEY"), "{output:?}");
        assert!(!output.err.contains("sk_live_1"), "{output:?}");
        let own = database(name).await;
        assert_ne!(own.id, original);
        assert_eq!(own.data, data.as_bytes());
        let counts = demo.api().formations(name).await.unwrap().remove(0).processes.unwrap();
        assert_eq!(counts["web"], 1);
        assert_eq!(counts.get("worker").copied().unwrap_or_default(), workers);
    }

    demo.fails("-a demo clone full", "full").await;
    demo.fails("-a demo clone -p shop copy", "use either -a or -p").await;
    demo.log_in("deployer", On::Team("default")).await;
    demo.fails("-a demo clone copy", "admin").await;
}

#[tokio::test]
async fn a_project_is_cloned_in_the_background() {
    let setup = Setup::start().await;
    setup.write("compose.yaml", "name: shop\nservices: {web: {image: 'shop:1', ports: ['80']}}");
    setup.succeeds("compose up -y --domain web=shop.test").await;
    let id = setup.succeeds("clone -p shop shop_staging -d").await.out;
    setup.succeeds(&format!("operation {}", id.trim())).await;
    let routes = setup.cluster.api().app_routes("shop-staging-web").await.unwrap();
    let domains = Vec::from_iter(routes.into_iter().map(|route| route.domain));
    assert_eq!(domains, ["shop-staging-web.example.test"]);
}
