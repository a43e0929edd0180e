//! An in-memory disk with simulated power failures: after one, each write since the last sync of
//! its file is kept, lost or incomplete. The journal's tests use it, too.

use std::io;
use std::sync::{Arc, Mutex};

use rand::RngExt as _;
use rand::rngs::StdRng;
use redb::StorageBackend;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// Contents of the files.
pub(crate) type Images<const N: usize> = [Vec<u8>; N];

#[derive(Clone, Debug)]
pub(crate) struct SimulatedDisk<const N: usize> {
    inner: Arc<Mutex<DiskState<N>>>,
}

#[derive(Debug)]
struct DiskState<const N: usize> {
    files: [Content; N],
    /// Operations until the power failure.
    left: Option<u32>,
}

#[derive(Debug)]
struct Content {
    /// The contents as read.
    seen: Vec<u8>,
    /// The contents that survive a power failure.
    synced: Vec<u8>,
    unsynced: Vec<Unsynced>,
}

#[derive(Clone, Debug)]
enum Unsynced {
    Write(usize, Vec<u8>),
    Length(usize),
}

/// One of its files.
#[derive(Debug)]
pub(crate) struct SimulatedFile<const N: usize> {
    disk: SimulatedDisk<N>,
    number: usize,
}

impl<const N: usize> SimulatedDisk<N> {
    pub(crate) fn holding(images: Images<N>) -> Self {
        let file =
            |image: Vec<u8>| Content { seen: image.clone(), synced: image, unsynced: Vec::new() };
        let inner = DiskState { files: images.map(file), left: None };
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    pub(crate) fn files(&self) -> [SimulatedFile<N>; N] {
        std::array::from_fn(|number| SimulatedFile { disk: self.clone(), number })
    }

    pub(crate) fn cut_after(&self, operations: u32) {
        self.inner.lock().unwrap().left = Some(operations);
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.inner.lock().unwrap().left == Some(0)
    }

    /// The contents after the power failure.
    pub(crate) fn images_after_the_cut(&self, random: &mut StdRng) -> Images<N> {
        let inner = self.inner.lock().unwrap();
        std::array::from_fn(|number| inner.files[number].after_the_cut(random))
    }
}

impl Content {
    fn after_the_cut(&self, random: &mut StdRng) -> Vec<u8> {
        let mut image = self.synced.clone();
        for operation in &self.unsynced {
            match operation {
                Unsynced::Length(length) if random.random() => image.resize(*length, 0),
                Unsynced::Write(at, data) if random.random() => {
                    let whole: bool = random.random();
                    let sectors = data.len().div_ceil(SECTOR);
                    let kept = if whole { sectors } else { random.random_range(0..=sectors) };
                    put(&mut image, *at, &data[..data.len().min(kept * SECTOR)]);
                }
                Unsynced::Length(_) | Unsynced::Write(..) => {}
            }
        }
        image
    }
}

impl<const N: usize> SimulatedFile<N> {
    /// Runs an operation, or fails after the power failure.
    fn powered<T>(&self, work: impl FnOnce(&mut Content) -> T) -> io::Result<T> {
        let mut inner = self.disk.inner.lock().unwrap();
        if let Some(left) = &mut inner.left {
            *left = left.saturating_sub(1);
            if *left == 0 {
                return Err(io::Error::other("no power"));
            }
        }
        Ok(work(&mut inner.files[self.number]))
    }
}

fn put(image: &mut Vec<u8>, at: usize, data: &[u8]) {
    if image.len() < at + data.len() {
        image.resize(at + data.len(), 0);
    }
    image[at..at + data.len()].copy_from_slice(data);
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).unwrap()
}

impl<const N: usize> StorageBackend for SimulatedFile<N> {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.inner.lock().unwrap().files[self.number].seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let inner = self.disk.inner.lock().unwrap();
        let (seen, at) = (&inner.files[self.number].seen, position(offset));
        let found = seen.get(at..at + out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(found);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.powered(|file| {
            file.seen.resize(position(len), 0);
            file.unsynced.push(Unsynced::Length(position(len)));
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.powered(|file| {
            file.synced.clone_from(&file.seen);
            file.unsynced.clear();
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.powered(|file| {
            put(&mut file.seen, position(offset), data);
            file.unsynced.push(Unsynced::Write(position(offset), data.to_vec()));
        })
    }
}
