//! Unit tests of `database_engine`.

use controller_api::DatabaseEngine;

use super::resource_variables::vars;

#[test]
fn only_the_passwords_of_the_resource_change() {
    let (pg, redis) = (
        (&DatabaseEngine::POSTGRES, "PGUSER=u1 PGPASSWORD="),
        (&DatabaseEngine::REDIS, "FLYNN_REDIS=redis-1 REDIS_PASSWORD="),
    );
    for ((engine, resource), before) in [
        (pg, "PGUSER=u1 PGPASSWORD=old JDBC=jdbc:x?password=old"),
        (pg, "PGUSER=v PGPASSWORD=own A=postgres://u1:old@h/d?pool=5 B=postgres://v:own@h/e"),
        (pg, "URL=postgres://u1:@h/d"),
        (pg, "JDBC=jdbc:x?password=now"),
        (redis, "A=redis://default:old@redis-1:6379/2 B=redis://default:own@redis-2:6379"),
        (redis, "URL=redis://:old@leader.redis-1.discoverd"),
    ] {
        let [old, new] = ["now", "new"].map(|password| vars(&format!("{resource}{password}")));
        assert_eq!(
            engine.with_password(&vars(before), &old, &new),
            vars(&before.replace("old", "new").replace("now", "new"))
        );
    }
}
