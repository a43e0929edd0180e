//! Tests of `commands::pg::names`.

use cli::internals::pg::DATABASE_APP;
use cli::internals::pg_names::{additional, from_url, variables};

fn url(id: char) -> String {
    let long = |kind: char| format!("{kind}{}", id.to_string().repeat(31));
    format!("postgres://{}:{}@leader.postgres.discoverd:5432/{}", long('u'), long('p'), long('d'))
}

#[test]
fn additional_databases_are_found_by_their_url() {
    let mut env = from_url(&url('a')).unwrap();
    env.insert("DATABASE_URL".to_owned(), url('a'));
    env.insert("POOLED_URL".to_owned(), url('a') + "?pool=5");
    env.insert("SHADOW_URL".to_owned(), url('b'));
    env.insert("EXTERNAL_URL".to_owned(), "postgres://u:p@db.example.com/x".to_owned());
    assert_eq!(additional(&env), ["SHADOW"]);
    let shadow = variables(&env, Some("SHADOW")).unwrap();
    assert_eq!(shadow[DATABASE_APP], "postgres");
    assert_eq!(shadow["PGHOST"], "leader.postgres.discoverd");
    assert_eq!(shadow["PGDATABASE"], format!("d{}", "b".repeat(31)));
    assert_eq!(variables(&env, Some("EXTERNAL")), None);
}
