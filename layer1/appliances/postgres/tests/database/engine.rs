//! PostgreSQL keeps the promises of an engine.

use appliance_driver::{Neighbour, Tuning, conformance};
use appliance_postgres::engine::{Config, Postgres};
use appliance_postgres::provision::Secret;
use kit_tasks::Tasks;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{PASSWORD, TIMEOUT, free_port, postmaster, query, superuser, volume};

const IDS: [&str; 3] = ["one", "two", "three"];

/// Volumes for the servers with the ids in [`IDS`].
pub(crate) struct Subject {
    volumes: [tempfile::TempDir; 3],
    pub(crate) tasks: Tasks,
}

impl Subject {
    pub(crate) fn new() -> Self {
        Self { volumes: IDS.map(|_| volume()), tasks: Tasks::root("test") }
    }

    pub(crate) fn volume(&self, id: &str) -> &tempfile::TempDir {
        &self.volumes[IDS.iter().position(|known| *known == id).unwrap()]
    }

    pub(crate) fn tuned_server(
        &self,
        id: &str,
        tuning: Tuning,
        tasks: &Tasks,
    ) -> (Postgres, Neighbour) {
        let volume = self.volume(id);
        let port = free_port();
        let config = Config {
            id: id.to_owned(),
            service: "postgres".to_owned(),
            port,
            volume: volume.path().to_owned(),
            socket_dir: volume.path().join("socket"),
            account: None,
            password: Secret(PASSWORD.to_owned()),
            trust_extensions: false,
            team_version: None,
            tuning,
        };
        let at = Neighbour { id: id.to_owned(), host: "127.0.0.1".to_owned(), port };
        (Postgres::new(config, tasks), at)
    }
}

impl conformance::Subject for Subject {
    type Engine = Postgres;
    type Error = tokio_postgres::Error;

    fn server(&self, id: &str) -> (Postgres, Neighbour) {
        self.tuned_server(id, Tuning::default(), &self.tasks)
    }

    fn kill(&self, server: &Neighbour) {
        let main = postmaster(self.volume(&server.id).path());
        let children = std::fs::read_to_string(format!("/proc/{main}/task/{main}/children"));
        let children = children.unwrap();
        let children = children.split_whitespace().map(|pid| pid.parse().unwrap());
        for pid in [main].into_iter().chain(children) {
            // A child process may have exited by itself.
            let _exited = kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL);
        }
    }

    async fn write(&self, to: &Neighbour, number: i32) -> Result<(), tokio_postgres::Error> {
        let table = "CREATE TABLE IF NOT EXISTS numbers (n int)";
        let sql = format!("{table}; INSERT INTO numbers VALUES ({number})");
        query(&superuser(to.port), &sql).await.map(drop)
    }

    async fn read(&self, from: &Neighbour) -> Result<Vec<i32>, tokio_postgres::Error> {
        let rows = query(&superuser(from.port), "SELECT n FROM numbers ORDER BY n").await?;
        Ok(rows.iter().filter_map(|row| row.parse().ok()).collect())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_keeps_the_promises_of_an_engine() {
    let subject = Subject::new();
    conformance::check(&subject).await;
    subject.tasks.shutdown(TIMEOUT).await;
}
