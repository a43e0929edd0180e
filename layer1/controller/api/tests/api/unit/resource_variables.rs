//! Unit tests of `resource_variables`.

use controller_api::Resource;
use controller_api::resource_variables::{
    DATABASE_URL, Vars, for_app, is_in_use, named, parse_name, refer_to, remove, replace_copies,
    url_variables,
};

pub(crate) fn vars(text: &str) -> Vars {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn database(id: &str) -> Resource {
    let env = vars(&format!("PGHOST=h PGDATABASE={id} DATABASE_URL=postgres://h/{id}"));
    Resource { env, ..Resource::default() }
}

#[test]
fn a_second_database_gets_a_free_name() {
    let (first, second) = (database("a"), database("b"));
    let others = [first.clone()];
    let mut env = first.env;
    let name = |env: &Vars| for_app(env, "postgres", &second, None, &others).0;
    assert_eq!(name(&env).unwrap(), "POSTGRES_2");
    env.insert("POSTGRES_2_URL".to_owned(), "taken".to_owned());
    assert_eq!(name(&env).unwrap(), "POSTGRES_3");
    assert_eq!(name(&Vars::new()), None);
}

fn of_engine(provider: char, env: &str) -> Resource {
    let provider = format!("0{provider}000000-0000-4000-8000-000000000001").parse().ok();
    Resource { provider, env: vars(env), ..Resource::default() }
}

#[test]
fn databases_of_two_engines_keep_the_first_database_url() {
    let pg = "FLYNN_POSTGRES=postgres PGPASSWORD=a DATABASE_URL=postgres://u:a@h/d";
    let my = "FLYNN_MYSQL=mariadb MYSQL_URL=mysql://u:b@h/d DATABASE_URL=mysql://u:b@h/d";
    let both = [("postgres", of_engine('a', pg)), ("mysql", of_engine('b', my))];
    for (first, second, variable) in [(0, 1, "MYSQL_URL"), (1, 0, "POSTGRES_URL")] {
        let (others, (provider, second)) = ([both[first].1.clone()], &both[second]);
        let mut env = others[0].env.clone();
        let (name, added) = for_app(&env, provider, second, None, &others);
        assert_eq!((name, added.len()), (None, 2 + usize::from(first == 1)), "{added:?}");
        env.extend(added);
        assert_eq!(url_variables(&env, second), [variable]);
        remove(&mut env, second, &others);
        assert_eq!(env, others[0].env);
    }
    let external = vars("DATABASE_URL=postgres://db.example.com");
    let replaces = |(provider, resource): &(&str, Resource)| {
        for_app(&external, provider, resource, None, &[]).1.contains_key(DATABASE_URL)
    };
    assert_eq!(both.each_ref().map(replaces), [true, false]);
}

#[test]
fn copies_of_a_url_follow_the_new_database() {
    let with = |id: &str, text: &str| vars(&text.replace('#', &id.repeat(32)));
    let resource = "PGUSER=u# PGPASSWORD=p# PGPORT=5432 DATABASE_URL=postgres://u#:p#@h/d";
    let app = "PGUSER=u# A_URL=postgres://u#:p#@h/d JDBC=jdbc:h?user=u#&password=p# PORT=5432";
    let (old, mut env) = (with("a", resource), with("a", app));
    assert!(refer_to(&env, &old["PGUSER"]));
    replace_copies(&mut env, &old, &with("b", &resource.replace("5432", "5433")));
    assert_eq!(env, with("b", app));
    assert!(!refer_to(&env, &old["PGUSER"]));
}

#[test]
fn another_database_on_the_same_server_keeps_its_host() {
    let url = |id: &str, host: &str| format!("postgres://{}:pw@{host}/db", id.repeat(32));
    let resource = |id: &str, server: &str| {
        let (user, host) = (id.repeat(32), format!("leader.{server}.discoverd"));
        vars(&format!(
            "FLYNN_POSTGRES={server} PGHOST={host} PGUSER={user} DATABASE_URL={}",
            url(id, &host)
        ))
    };
    let (default, named) = (resource("a", "postgres"), resource("b", "postgres"));
    let with_named = |mut env: Vars, named: &Vars| {
        env.insert("REPORTS_URL".to_owned(), format!("{}?sslmode=require", named["DATABASE_URL"]));
        env
    };
    let new = resource("c", "team-server");
    for (old, want) in
        [(&named, with_named(default.clone(), &new)), (&default, with_named(new.clone(), &named))]
    {
        let mut env = with_named(default.clone(), &named);
        replace_copies(&mut env, old, &new);
        assert_eq!(env, want);
    }
}

#[test]
fn removing_one_database_keeps_the_variables_of_the_other() {
    let (first, second) = (database("a"), database("b"));
    let mut both = first.env.clone();
    both.extend(named(&second, "SHADOW"));

    assert_eq!(url_variables(&both, &first), ["DATABASE_URL"]);
    assert_eq!(url_variables(&both, &second), ["SHADOW_URL"]);

    let mut env = both.clone();
    remove(&mut env, &second, &[]);
    assert_eq!(env, first.env);

    remove(&mut both, &first, &[second]);
    assert_eq!(both, vars("SHADOW_URL=postgres://h/b"));
}

#[test]
fn variables_without_a_url_get_a_prefix() {
    let resource = Resource { env: vars("TOKEN=t"), ..Resource::default() };
    let mut env = named(&resource, "MAIL");
    assert_eq!(env, vars("MAIL_TOKEN=t"));
    assert!(is_in_use(&env, &resource));
    remove(&mut env, &resource, &[]);
    assert!(env.is_empty());
}

#[test]
fn a_resource_with_an_edited_url_is_in_use() {
    let url = format!("redis://default:{}@h", "a".repeat(32));
    let resource = Resource { env: vars(&format!("REDIS_URL={url}")), ..Resource::default() };
    assert!(is_in_use(&vars(&format!("QUEUE_URL={url}/1")), &resource));
    assert!(!is_in_use(&vars("QUEUE_URL=redis://default:other@h"), &resource));
}

#[test]
fn names_are_normalized() {
    for text in ["shadow", "SHADOW", "shadow_url"] {
        assert_eq!(parse_name(text).unwrap(), "SHADOW");
    }
    for text in ["", "_URL", "2x", "a-b", "a=b"] {
        assert!(parse_name(text).is_err(), "{text}");
    }
}
