//! The layer store of one host: imports, downloads, verifies, mounts and removes layers.
//! Supervisors combine layers to the root file systems of jobs.
#![doc = include_str!("../README.md")]

mod check;
mod collect;
mod fetch;
mod image;
pub mod import;
mod layer;
mod loop_mount;
mod mounts;
mod store;
mod unpack;

pub use check::Damage;
pub use collect::{StoredLayer, Watermark, layers_to_remove};
pub use fetch::{FetchError, Fetcher};
pub use image::{Image, ImageError, Images};
pub use import::ImportError;
pub use layer::{Layer, LayerError, LayerKey};
pub use loop_mount::{FileSystem, mount_file, mount_open_file};
pub use mounts::{LayerMounts, MountError, Mounted};
pub use store::{Form, LayerStore, StoreError};
