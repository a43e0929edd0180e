//! Serves the requests of `buildpacks/lib/dependency-layers.sh`: one line on a named pipe, and one line in response on
//! another. Any build code can send them, so they only act on the build's own files.

use std::io;
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;

use crate::cache::Downloads;
use crate::context::Build;
use crate::dependencies::Dependencies;
use crate::error::BuildError;
use crate::layout::Layout;

const MAX_LINE: u64 = 256;

/// The builder's ends of the pipes. Both are open for reading and writing, so they outlast each client.
#[derive(Debug)]
pub(crate) struct Requests {
    requests: BufReader<pipe::Receiver>,
    responses: pipe::Sender,
}

impl Requests {
    /// Call this before any build code runs.
    pub(crate) fn open(layout: &Layout) -> io::Result<Self> {
        std::fs::create_dir(&layout.requests)?;
        let create = |path: &Path| {
            rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
            layout.chown(path)
        };
        let request = layout.requests.join("request");
        let response = layout.requests.join("response");
        create(&request)?;
        create(&response)?;
        let mut options = pipe::OpenOptions::new();
        options.read_write(true);
        let requests = BufReader::new(options.open_receiver(request)?);
        Ok(Self { requests, responses: options.open_sender(response)? })
    }

    /// Returns only if a request fails.
    pub(crate) async fn serve(
        &mut self,
        build: &Build<'_>,
        dependencies: &mut Dependencies,
        downloads: &mut Downloads,
    ) -> Result<std::convert::Infallible, BuildError> {
        let failed = || BuildError::io("cannot serve a buildpack's request");
        loop {
            let mut line = String::new();
            (&mut self.requests).take(MAX_LINE).read_line(&mut line).await.map_err(failed())?;
            let stage = build.stage.get();
            let mut response = "ok\n";
            match Vec::from_iter(line.split_whitespace())[..] {
                ["downloads"] => downloads.fetch(build).await,
                ["restore", name, key] => {
                    let key = Some(key).filter(|key| *key != "-");
                    if dependencies.restore(build, name, key).await? {
                        response = "restored\n";
                    }
                }
                ["forbid"] => dependencies.forbid_reuse(),
                ["save", name] => dependencies.save(build, name).await?,
                _ => return Err(failed()(io::Error::other(format!("invalid request {line:?}")))),
            }
            build.stage.set(&stage);
            self.responses.write_all(response.as_bytes()).await.map_err(failed())?;
        }
    }
}
