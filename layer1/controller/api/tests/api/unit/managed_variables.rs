//! Unit tests of `managed_variables`.

use controller_api::managed_variables::{for_rollback, list, managed};
use controller_api::resource_variables::Vars;
use controller_api::{Release, Resource, resource_alias};

use super::resource_variables::vars;

/// Expands `<a1>` to the variables of database `a` with password 1, `[a1]` to its URL, `(a)` to its user and `{1}`
/// to the password.
fn expand(text: &str) -> Vars {
    let mut text = text.to_owned();
    for (id, password) in [("a", "1"), ("a", "2"), ("b", "3")] {
        let own = format!(
            "FLYNN_POSTGRES=postgres PGHOST=h PGUSER=({id}) PGPASSWORD={{{password}}} DATABASE_URL=[{id}{password}]"
        );
        let url = format!("postgres://({id}):{{{password}}}@leader.postgres.discoverd:5432/d");
        text = text
            .replace(&format!("<{id}{password}>"), &own)
            .replace(&format!("[{id}{password}]"), &url)
            .replace(&format!("({id})"), &id.repeat(32))
            .replace(&format!("{{{password}}}"), &password.repeat(32));
    }
    vars(&text.replace("(redis)", "redis-00000000-0000-4000-8000-000000000001"))
}

fn release(env: &str) -> Release {
    Release { env: expand(env), ..Release::default() }
}

fn resources(envs: &[&str]) -> Vec<Resource> {
    envs.iter().map(|env| Resource { env: expand(env), ..Resource::default() }).collect()
}

#[test]
fn a_rollback_keeps_the_current_databases() {
    let redis =
        "FLYNN_REDIS=(redis) REDIS_PORT=6379 Q=redis://:{3}@leader.(redis).discoverd:6379/1";
    let (a, both): (&[&str], &[&str]) = (&["<a2>"], &["<a2>", "<b3>"]);
    for (case, target, current, attached, expected) in [
        ("added", "X=1 DATABASE_URL=x", "X=2 <a2> N_URL=[a2]", a, "X=1 <a2> N_URL=[a2]"),
        ("rotated", "<a1> J=j?p={1} P={1}", "<a2>", a, "<a2> J=j?p={2} P={2}"),
        ("only text", "J=j?u=(a)&p={1}", "<a2> J=j?u=(a)&p={2}", a, "<a2> J=j?u=(a)&p={2}"),
        ("edited", "<a1> DATABASE_URL=[a1]?n=5", "<a2>", a, "<a2> DATABASE_URL=[a2]?n=5"),
        ("overwritten", "<a1>", "DATABASE_URL=dev PGUSER=dev", a, "<a2>"),
        ("pointed elsewhere", "<a2>", "<b3>", a, "<a2>"),
        ("forked", "<a2> J=j?u=(a) K=(a)", "<b3> J=j?u=(b)", both, "<b3> J=j?u=(b)"),
        ("swapped", "<a2>", "<b3> OLD_URL=[a2]", both, "<b3> OLD_URL=[a2]"),
        ("detached", "X=1 <a1> P={1}", "", &[], "X=1"),
        ("moved out", "<a1>", "DATABASE_URL=rds", &[], "DATABASE_URL=rds"),
        ("removed Redis", redis, "", &[], ""),
        ("shared copy", "U=[a1]", "U=[a2] V=[b3]", &[], "U=[a2]"),
        ("other provider", "TOKEN=old X=1", "TOKEN=new", &["TOKEN=new"], "TOKEN=new X=1"),
        ("external", "U=postgres://(a):{1}@h/d", "", &[], "U=postgres://(a):{1}@h/d"),
    ] {
        let deployed = for_rollback(&release(target), &release(current), &resources(attached));
        assert_eq!(deployed.env, expand(expected), "{case}");
    }
}

#[test]
fn a_rollback_does_not_undo_a_move() {
    let (shared, own) = (
        "leader.postgres.discoverd",
        format!("leader.{}.discoverd", resource_alias("postgres", "")),
    );
    let on = |server: &str, host: &str, more: &str| {
        let mut env = expand(&format!("<a2> FLYNN_POSTGRES={server} PGHOST={shared} {more}"));
        env.values_mut().for_each(|value| *value = value.replace(shared, host));
        env.extend(expand("OTHER_URL=[b3]"));
        Release { env, ..Release::default() }
    };
    let copies = format!("DB_HOST={shared} JDBC=j://{shared}/d?u=(a) DATABASE_URL=[a2]?n=5");
    for (from, to) in [
        (("postgres", shared), ("s1", own.as_str())),
        (("s1", own.as_str()), ("s2", own.as_str())),
        (("s1", own.as_str()), ("postgres", shared)),
    ] {
        let mut attached = Resource { env: on(to.0, to.1, "").env, ..Resource::default() };
        attached.env.remove("OTHER_URL");
        let target = on(from.0, from.1, &format!("{copies} X=1"));
        let current = on(to.0, to.1, &format!("DB_HOST={shared} X=2"));
        let deployed = for_rollback(&target, &current, &[attached]);
        assert_eq!(deployed.env, on(to.0, to.1, &format!("{copies} X=1")).env, "{from:?} {to:?}");
    }
}

#[test]
fn only_the_variables_of_attached_databases_are_managed() {
    let release = release("<a2> N_URL=[a2] OTHER_URL=[b3] JDBC=j?p={2} PGSSLMODE=disable");
    assert_eq!(
        list(&managed(&release, &resources(&["<a2>"]))),
        "DATABASE_URL, FLYNN_POSTGRES, N_URL, PGHOST, PGPASSWORD, PGUSER"
    );
}
