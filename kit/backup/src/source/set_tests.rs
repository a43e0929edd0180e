//! Sets in a directory, beside archives.

use chrono::{DateTime, Utc};
use kit_repository::ObjectStore;

use super::*;
use crate::{DESCRIPTION, Subject, SubjectKind, description, key_file, set_name};

const CLUSTER: &str = "aaaaaaaa";

struct Location {
    directory: tempfile::TempDir,
    storage: Arc<Storage>,
    repository: Repository,
}

fn time(day: u8) -> DateTime<Utc> {
    format!("2026-01-0{day}T03:00:00Z").parse().unwrap()
}

fn name(day: u8) -> String {
    set_name(time(day), CLUSTER)
}

impl Location {
    /// The file `key` has the identity for its repository.
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let storage = Arc::new(Storage::Folder(directory.path().join(REPOSITORY)));
        let repository = Repository::create(storage.clone(), "password").await.unwrap();
        let identity = Identity::generate();
        std::fs::write(directory.path().join("key"), identity.expose()).unwrap();
        let (name, content) = key_file("password", &[identity.recipient()]).unwrap();
        storage.put(name, content.into()).await.unwrap();
        Self { directory, storage, repository }
    }

    async fn store(&self, day: u8, is_complete: bool, files: &[(&str, &[u8])]) {
        let set = Some(name(day));
        let tags = Label { cluster: CLUSTER.to_owned(), set, subject: None, is_complete }.tags();
        let label = kit_repository::Label { time: time(day), hostname: "h".to_owned(), tags };
        let mut writer = self.repository.begin(label).await.unwrap();
        for (name, content) in files {
            writer.add_bytes(name, content.to_vec()).await.unwrap();
        }
        writer.add_bytes(DESCRIPTION, description("1.0")).await.unwrap();
        writer.commit(time(day)).await.unwrap();
    }

    /// Changes a byte of the first file in the largest pack.
    async fn damage(&self) {
        let packs = ObjectStore::list(&*self.storage, "data").await.unwrap();
        let (name, _) = packs.iter().max_by_key(|(_, size)| size).unwrap();
        let mut pack = Vec::from(self.storage.get(name, 1 << 20).await.unwrap().unwrap());
        pack[10_000] ^= 1;
        self.storage.put(name, pack.into()).await.unwrap();
    }

    async fn open(&self, name: &str, begun: Option<&str>) -> Result<Backup, SourceError> {
        let root = self.directory.path();
        let source = Source::find(&root.join(name), begun, Some(&root.join("key")), |_| None).await;
        source?.open(root).await
    }
}

fn random() -> Vec<u8> {
    let mut bytes = vec![0; 100_000];
    aws_lc_rs::rand::fill(&mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn a_location_stands_for_its_newest_complete_set_or_archive() {
    let location = Location::new().await;
    let chosen = async |name: &str, begun: Option<&str>| {
        location.open(name, begun).await.map_or_else(|it| it.to_string(), |it| it.name())
    };
    let archive = format!("{}.tar", name(2));
    let file = File::create(location.directory.path().join(&archive)).unwrap();
    crate::Writer::begin(file, "x", 0, "1").unwrap().finish().unwrap();
    location.store(1, true, &[]).await;
    assert_eq!(chosen("", None).await, archive);
    location.store(3, true, &[]).await;
    location.store(4, false, &[]).await;
    assert_eq!(chosen("", None).await, name(3));
    assert_eq!(chosen(&name(4), None).await, name(4));
    assert_eq!(chosen("", Some(&name(1))).await, name(1));
    assert_eq!(chosen("", Some(&archive)).await, archive);
    let missing = chosen(&name(5), None).await;
    assert!(missing.starts_with("there is no backup") && missing.ends_with(&name(1)), "{missing}");
    let without_key = Source::find(location.directory.path(), None, None, |_| None).await;
    assert!(matches!(without_key, Err(SourceError::Encrypted(_))));

    location.store(6, true, &[("flynn.json", &random())]).await;
    location.damage().await;
    let damaged = chosen("", None).await;
    assert!(damaged.contains("damaged at flynn.json") && damaged.contains(&name(3)), "{damaged}");
}

#[tokio::test]
async fn a_set_and_its_archive_warn_of_later_snapshots() {
    let location = Location::new().await;
    location.store(2, true, &[]).await;
    for (app, day) in [("blog", 1), ("blog", 2), ("shop", 2), ("shop", 3), ("shop", 4), ("wiki", 3)]
    {
        let subject =
            Subject { kind: SubjectKind::App, id: app.into(), name: app.into(), team: "t".into() };
        let set = (day == 2).then(|| name(2));
        let label =
            Label { cluster: CLUSTER.into(), set, subject: Some(subject), is_complete: true };
        let label =
            kit_repository::Label { time: time(day), hostname: "h".into(), tags: label.tags() };
        let mut writer = location.repository.begin(label).await.unwrap();
        writer.add_bytes(DESCRIPTION, description("1.0")).await.unwrap();
        writer.commit(time(day)).await.unwrap();
    }
    let set = location.open("", None).await.unwrap();
    let warnings = set.later_snapshots();
    let [shop, wiki] = &warnings[..] else { panic!("{warnings:?}") };
    let command = "`flynn -a shop backup restore --replace --from 2026-01-04T03:00:00Z`";
    assert!(shop.ends_with(command), "{shop}");
    assert!(wiki.starts_with("app wiki") && wiki.contains("restic"), "{wiki}");

    let mut file = File::create(location.directory.path().join("sent")).unwrap();
    let write = move || set.write_archive(|piece| io::Write::write_all(&mut file, &piece));
    tokio::task::spawn_blocking(write).await.unwrap().unwrap();
    assert_eq!(location.open("sent", None).await.unwrap().later_snapshots(), warnings);
}

#[tokio::test]
async fn the_archive_of_a_set_has_its_checksum_and_its_damage() {
    let location = Location::new().await;
    let files = [("volume-a.tar", &random()[..]), ("resource-b", b"dump"), ("flynn.json", b"{}")];
    location.store(1, true, &files).await;
    location.damage().await;
    let set = location.open("", None).await.unwrap();
    let checksum = set.checksum().unwrap();
    let mut file = File::create(location.directory.path().join("sent")).unwrap();
    let write = move || set.write_archive(|piece| io::Write::write_all(&mut file, &piece));
    tokio::task::spawn_blocking(write).await.unwrap().unwrap();

    let archive = location.open("sent", None).await.unwrap();
    assert!(archive.is_from_repository());
    assert_eq!(archive.checksum().unwrap(), checksum);
    assert_eq!(archive.read("flynn.json").unwrap(), b"{}");
    let dump = flate2::read::GzDecoder::new(archive.stream("resource-b.gz").unwrap());
    assert_eq!(io::read_to_string(dump).unwrap(), "dump");
    let error = archive.stream("volume-a.tgz").unwrap().read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
}
