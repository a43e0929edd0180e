//! Unit tests of `store::routes`.

use controller::MIGRATIONS;
use kit_pg::test_server::TestDatabase;

#[tokio::test]
async fn oldest_route_wins_when_domains_are_normalized() {
    let database = TestDatabase::create().await;
    let migration = MIGRATIONS.iter().position(|(name, _)| *name == "V6__domains").unwrap();
    kit_pg::migrate(database.settings(), &MIGRATIONS[..migration]).await.unwrap();
    let client = database.pool().client().await.unwrap();
    let old = "INSERT INTO routes (type, service, domain, path, created_at, deleted_at) VALUES \
         ('http', 'old', 'SHOP.example', '/', '2024-01-01', NULL), \
         ('http', 'old-blog', 'SHOP.example', '/blog/', '2024-01-05', NULL), \
         ('http', 'new', 'shop.example', '/', '2024-01-02', NULL), \
         ('http', 'new-blog', 'shop.example', '/blog/', '2024-01-02', NULL), \
         ('http', 'newest', 'shop.example.', '/', '2024-01-03', NULL), \
         ('http', 'gone', 'Shop.Example', '/', '2023-01-01', now()), \
         ('http', 'alone', 'Alone.example.', '/', '2024-01-01', NULL), \
         ('http', 'dot', '.', '/', '2024-01-01', NULL)";
    client.batch_execute(old).await.unwrap();
    kit_pg::migrate(database.settings(), MIGRATIONS).await.unwrap();
    let query = "SELECT service, domain || path AS site, shadowed FROM routes ORDER BY service";
    let rows = client.query(query, &[]).await.unwrap();
    let stored: Vec<(String, String, bool)> =
        rows.iter().map(|row| (row.get(0), row.get(1), row.get(2))).collect();
    let expected = [
        ("alone", "alone.example/", false),
        ("dot", "./", false),
        ("gone", "Shop.Example/", false),
        ("new", "shop.example/", true),
        ("new-blog", "shop.example/blog/", true),
        ("newest", "shop.example/", true),
        ("old", "shop.example/", false),
        ("old-blog", "shop.example/blog/", false),
    ];
    let expected = expected.map(|(service, site, is)| (service.to_owned(), site.to_owned(), is));
    assert_eq!(stored, expected);
}
