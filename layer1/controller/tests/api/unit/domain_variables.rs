//! Unit tests of `apps::domain::variables`.

use controller::internals::domain_variables::{Env, after};
use controller::internals::error::Error;
use controller::internals::former_domains::former;
use controller_api::{DASHBOARD_APP, DASHBOARD_URL_VARIABLE, DomainMigration, MAX_FORMER_DOMAINS};

fn migrate(app: &str, env: Env, old: &str, new: &str) -> Result<Env, Error> {
    let (old_domain, domain) = (old.to_owned(), new.to_owned());
    let migration = DomainMigration { old_domain, domain, ..DomainMigration::default() };
    let env = after(&migration, app, env)?;
    assert_eq!(after(&migration, app, env.clone())?, env);
    Ok(env)
}

#[test]
fn former_domains_are_kept_up_to_the_limit() {
    let mut env = migrate("controller", Env::new(), "flynn.io", "0.test").unwrap();
    assert_eq!(env["ACME_DIRECTORY"], acme::LETS_ENCRYPT);
    for n in 1..MAX_FORMER_DOMAINS {
        let [old, new] = [n - 1, n].map(|n| format!("{n}.test"));
        env = migrate("controller", env, &old, &new).unwrap();
    }
    assert!(migrate("controller", env.clone(), "7.test", "8.test").is_err());
    let env = migrate("controller", env, "7.test", "flynn.io").unwrap();
    let domains = former(|name| env.get(name).cloned(), "DOMAIN");
    assert_eq!((domains.len(), domains[0].as_str()), (MAX_FORMER_DOMAINS, "7.test"));
}

#[test]
fn the_dashboard_moves_only_if_it_is_below_the_domain() {
    for (url, new, want) in [
        ("https://Dashboard.a.test:8443/", "b.test", "https://dashboard.b.test:8443/"),
        ("https://dashboard.a.test", "in.a.test", "https://dashboard.in.a.test"),
        ("https://admin.data.test", "b.test", "https://admin.data.test"),
    ] {
        let env = Env::from([(DASHBOARD_URL_VARIABLE.to_owned(), url.to_owned())]);
        let env = migrate(DASHBOARD_APP, env, "a.test", new).unwrap();
        assert_eq!(env[DASHBOARD_URL_VARIABLE], want);
    }
}
