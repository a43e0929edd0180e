//! Chooses the modification time of a slug's files (docs/adr/0068-dependency-layers.md).
//!
//! Web servers derive `ETag` and `Last-Modified` from a file's size and date, so changed content needs a later date. But
//! a layer is stored only once if its bytes are the same, so unchanged content needs its old date. All files of a layer
//! therefore have one date: that of the current slug's layer with the same fingerprint, or else that of this build.
//! Older slugs do not count, because a file that changes back must be newer than the version that visitors have.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use sha2::{Digest as _, Sha256};

use crate::config::Config;
use crate::pack::{self, Packed, Tree};

/// How long a build waits for the clock to pass the current slug's dates, which may come from another host's clock.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// What a layer holds. It is part of the fingerprint, so a pruned layer never inherits the date of its install.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    App,
    Install,
    Pruned,
}

/// The dates that the layers of one build can get, as Unix times. None is in the future.
#[derive(Clone, Debug)]
pub(crate) struct Dates {
    /// The dates of the current slug's layers, by fingerprint.
    current: BTreeMap<String, u64>,
    build: u64,
}

impl Dates {
    /// Dates have whole seconds, so this waits if the current slug was built in this second.
    pub(crate) async fn choose(config: &Config) -> Self {
        let mut current = BTreeMap::from_iter(config.layer_dates.iter().filter_map(|text| {
            let (date, fingerprint) = text.split_once(':')?;
            Some((fingerprint.to_owned(), date.parse::<u64>().ok()?))
        }));

        let now = || UNIX_EPOCH.elapsed().unwrap_or_default();
        let earliest = current.values().max().map_or(0, |latest| latest.saturating_add(1));
        let wait = Duration::from_secs(earliest).saturating_sub(now());
        if wait <= MAX_WAIT {
            tokio::time::sleep(wait).await;
        }

        let build = now().as_secs();
        current.retain(|_, date| *date <= build);
        Self { current, build }
    }

    /// Packs the tar stream that `write` produces from the app's tree. It is called twice, first for the fingerprint.
    pub(crate) fn pack(
        &self,
        role: Role,
        app: &Path,
        file: PathBuf,
        write: impl Fn(&Tree<'_>, &mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Packed> {
        let mut hasher = Hasher(Sha256::new_with_prefix([role as u8]));
        write(&Tree::app(app, 0), &mut hasher)?;
        let fingerprint = STANDARD_NO_PAD.encode(hasher.0.finalize());

        let date = self.current.get(&fingerprint).copied().unwrap_or(self.build);
        let mut packed = pack::layer(file, date, |to| write(&Tree::app(app, date), to))?;
        packed.layer.meta.insert(slug::META_DATE.to_owned(), format!("{date}:{fingerprint}"));
        Ok(packed)
    }
}

struct Hasher(Sha256);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
