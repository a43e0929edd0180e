//! Tests with the real server, which `script/fetch/mongodb` downloads. They need root and a CPU with AVX.
#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod awkward;
mod dumps;
mod membership;
mod moves;
mod packages;
mod provider;
mod reader;
mod revocation;
mod support;
