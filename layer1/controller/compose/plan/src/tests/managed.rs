//! Offers of managed databases, and the variables of their consumers.

use super::{Case, text};
use crate::Value;
use crate::difference::join;

const POSTGRES: &str = "image: 'postgres:16-alpine', volumes: [/var/lib/postgresql/data], \
    environment: [POSTGRES_USER=app, POSTGRES_PASSWORD=s3@cret]";
const MARIADB: &str =
    "image: mariadb, environment: [MYSQL_USER=u, MYSQL_PASSWORD=s3@cret, MYSQL_DATABASE=d]";
const URL: &str = "'URL=postgres://app:s3%40cret@db/app'";

fn project(database: &str, variables: &str) -> String {
    format!("db: {{{database}}}\nweb: {{image: a, depends_on: [db], environment: [{variables}]}}")
}

fn choosing(is_managed: bool) -> Case {
    let mut case = Case::new();
    case.options.managed.insert("db".to_owned(), is_managed);
    case
}

#[test]
fn credentials_become_references() {
    for (database, variables, expected) in [
        (
            POSTGRES,
            "'DATABASE_URL=postgresql+psycopg://app:s3@cret@db:5432/app?sslmode=disable'",
            "DATABASE_URL=postgresql+psycopg://${PGUSER}:${PGPASSWORD}@${PGHOST}:5432/${PGDATABASE}?sslmode=disable",
        ),
        (
            POSTGRES,
            "DB_HOST=db, DB_USER=app, DB_NAME=app, DB_PASS=s3@cret, ADMIN_USER=app, ADMIN_PASSWORD=s3@cret",
            "ADMIN_PASSWORD=s3@cret, ADMIN_USER=app, DB_HOST=db, DB_NAME=${PGDATABASE}, DB_PASS=${PGPASSWORD}, DB_USER=${PGUSER}",
        ),
        (POSTGRES, "PGHOST=db, PGUSER=app, PGPASSWORD=s3@cret, PGDATABASE=app", ""),
        (
            MARIADB,
            "'DB_URL=jdbc:mysql://db/d', DB_USER=u, MYSQL_PASSWORD=s3@cret",
            "DB_URL=jdbc:mysql://${MYSQL_HOST}:3306/${MYSQL_DATABASE}, DB_USER=${MYSQL_USER}",
        ),
        (
            "image: mongo",
            "'M=mongodb://db/x?authSource=admin'",
            "M=mongodb://${MONGO_USER}:${MONGO_PWD}@${MONGO_HOST}:27017/${MONGO_DATABASE}",
        ),
        (
            "image: 'docker.io/library/redis:7', command: redis-server --appendonly yes",
            "'BROKER=redis://db:6379/1'",
            "BROKER=redis://default:${REDIS_PASSWORD}@${REDIS_HOST}:6379/1",
        ),
    ] {
        let plan = choosing(true).accept(&project(database, variables));
        let web = &plan.desired.services["web"];
        let env = web.env.iter().map(|(name, value)| {
            let (Value::Text(text) | Value::Reference(text)) = value;
            assert_eq!(text.contains("${"), matches!(value, Value::Reference(_)));
            format!("{name}={text}")
        });
        assert_eq!(join(env), expected);
        assert_eq!(
            (join(&web.databases), join(web.host_aliases.keys())),
            ("db".into(), "db".into())
        );
        assert_eq!(
            (&*plan.desired.databases["db"].app, join(&plan.desired.order)),
            ("shop-db", "web".into())
        );
        assert!(web.depends_on.is_empty() && plan.desired.volumes.is_empty());
        assert!(!text(&plan.notes).contains("cret"));
    }
}

#[test]
fn an_offer_changes_nothing_until_it_is_accepted() {
    let plan = Case::new().accept(&project(POSTGRES, URL));
    let offer = &plan.offers[0];
    assert_eq!(
        (offer.accepted, &offer.obstacle, join(&offer.rewritten)),
        (false, &None, "web: URL".into())
    );
    assert!(plan.desired.databases.is_empty() && plan.desired.services.len() == 2);
}

#[test]
fn doubt_is_an_obstacle() {
    let with = |keys: &str| {
        format!("{}, {keys}", POSTGRES.replace("volumes: [/var/lib/postgresql/data],", ""))
    };
    let script = with("volumes: ['./init.sql:/docker-entrypoint-initdb.d/init.sql']");
    let two = format!("{URL}, 'OTHER=postgres://app:x@db/other'");
    let conflict = format!("{URL}, PGUSER=other");
    for (database, variables, obstacle) in [
        ("image: 'postgres:18'", URL, "it has version 18"),
        (&with("command: postgres -c wal_level=logical"), URL, "its own command"),
        (&script, URL, "it mounts /docker-entrypoint-initdb.d/init.sql"),
        (
            POSTGRES,
            "DB_HOST=db, DB_PASSWORD=s3@cret, DB_USER=app",
            "no variable has the database name",
        ),
        (POSTGRES, "'DSN=host=db user=app password=s3@cret'", "DSN has a connection string"),
        (POSTGRES, &two, "several of its databases"),
        (POSTGRES, &conflict, "uses PGUSER for something else"),
        (MARIADB, "'URL=mysql://root:x@db/d'", "URL has another user"),
        ("image: redis", "'A=redis://db', 'B=db:6379'", "no variable has the password"),
        ("image: redis", "REDIS_HOST=db", "no variable has the password"),
    ] {
        let project = project(database, variables);
        let plan = Case::new().file("init.sql", "x").accept(&project);
        let found = plan.offers[0].obstacle.clone().unwrap_or_default();
        assert!(found.contains(obstacle) && !found.contains("cret"), "{obstacle}: {found}");
        choosing(true).file("init.sql", "x").refuse(&project, obstacle);
    }
}

#[test]
fn data_is_never_left_behind_by_a_switch() {
    let project = project(POSTGRES, URL);
    let mut case = Case::new();
    case.deploy(&project);
    case.options = choosing(true).options;
    case.refuse(&project, "its data in the volume anonymous.db.var.lib.postgresql.data");

    let mut case = choosing(true);
    let first = case.deploy(&project);
    case.options.managed.clear();
    assert_eq!(case.accept(&project).desired, first.desired);
    case.refuse(&project.replace("postgres:16", "own:16"), "its data is in a managed postgres");
    case.options = choosing(false).options;
    case.refuse(&project, "its data is in a managed postgres");
}

#[test]
fn the_tag_of_postgres_chooses_the_version() {
    for (image, version) in
        [("postgres:15.8-alpine", Some(15)), ("postgres", None), ("pgvector/pgvector:pg15", None)]
    {
        let plan = Case::new().accept(&format!(
            "db: {{image: '{image}', environment: [POSTGRES_PASSWORD=s3cr3t-value], x-flynn: {{managed: true}}}}
             web: {{image: a, environment: ['URL=postgres://postgres:s3cr3t-value@db/postgres']}}"
        ));
        assert_eq!(plan.desired.databases["db"].version, version, "{image}");
    }
}
