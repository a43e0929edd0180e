//! Uploads a file into a volume, as `flynn cp` does: a job receives it as a tar archive with one entry.

use std::path::Component;

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use bytes::Bytes;
use controller_api::{CopyDirection, JobState, NewCopy};
use futures_util::StreamExt as _;
use host_api::frame::{ClientFrame, ServerFrame};
use host_api::{Attachment, FrameReader, FrameWriter};
use kit_http::routing::post;

use super::volumes::{self, Row};
use super::{if_available, steps};
use crate::action::{Done, Fields, Upload};
use crate::error::{Error, Result};
use crate::page::AppPage;
use crate::{Routes, ui};

const BLOCK: usize = 512;
const MAX_FRAME: usize = 32 << 10;
/// How much of the job's output an error shows.
const MAX_OUTPUT: usize = 1000;

pub(super) fn routes() -> Routes {
    Router::new().route("/apps/{app}/data/volumes/{volume}/upload", post(upload))
}

/// Offers each volume's running jobs. Without one, the controller starts a job for the process type.
pub(super) async fn add_targets(page: &AppPage, rows: &mut [Row]) {
    if rows.is_empty() || !page.can_deploy() || page.app.is_system() {
        return;
    }
    let jobs = if_available(page.api.jobs(&page.app.name)).await.unwrap_or_default();
    for row in rows {
        let Some((process_type, _)) = &row.writable_at else { continue };
        let up = jobs.iter().filter(|job| job.state == Some(JobState::Up) && !job.name.is_empty());
        let own = up.filter(|job| job.process_type == *process_type);
        row.upload_jobs = own.map(|job| job.name.clone()).collect();
        row.upload_jobs.sort();
        if row.upload_jobs.is_empty() && !row.copies.is_empty() {
            row.upload_jobs.push(process_type.clone());
        }
    }
}

fn header(name: &str, size: u64) -> Result<tar::Header> {
    let mut header = tar::Header::new_gnu();
    if name.contains('/') || name == "." || header.set_path(name).is_err() {
        return Err(Error::invalid(
            "Rename the file: its name must have at most 100 bytes, and no slash.",
        ));
    }
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_mtime(chrono::Utc::now().timestamp().unsigned_abs());
    header.set_cksum();
    Ok(header)
}

/// `None` if the file does not have its announced size, or the job has stopped reading. The job gets the last byte
/// only of a complete file, so it keeps no partial one.
async fn send(writer: &mut FrameWriter, header: &tar::Header, file: Body) -> Option<()> {
    let (size, mut received) = (header.size().ok()?, 0);
    let (mut chunks, mut held) = (file.into_data_stream(), header.as_bytes().to_vec());
    while let Some(chunk) = chunks.next().await {
        for part in chunk.ok()?.chunks(MAX_FRAME) {
            received += part.len() as u64;
            if received > size {
                return None;
            }
            let previous = std::mem::replace(&mut held, part.to_vec());
            writer.send(&ClientFrame::Stdin(previous.into())).await.ok()?;
        }
    }
    if received < size {
        return None;
    }
    let padding = (BLOCK - (size % BLOCK as u64) as usize) % BLOCK;
    held.resize(held.len() + padding + 2 * BLOCK, 0);
    writer.send(&ClientFrame::Stdin(held.into())).await.ok()
}

async fn exit(reader: &mut FrameReader) -> Result<()> {
    let mut output = Vec::new();
    let cause = loop {
        match reader.next_frame().await {
            Ok(Some(ServerFrame::Data(_, bytes))) => {
                output.extend_from_slice(&bytes);
                output.truncate(MAX_OUTPUT);
            }
            Ok(Some(ServerFrame::Exit(0))) => return Ok(()),
            Ok(Some(ServerFrame::Exit(_))) => break String::from_utf8_lossy(&output).into_owned(),
            Ok(Some(ServerFrame::Error(message))) => break message,
            Ok(None) | Err(_) => break "the connection to the job was lost".to_owned(),
        }
    };
    Err(Error::invalid(format!("The upload failed: {}", ui::plain(cause.trim()))))
}

async fn upload(
    page: AppPage,
    Path((_, volume)): Path<(String, String)>,
    fields: Fields,
    Upload(file): Upload,
) -> Result<Done> {
    let (api, app) = (&page.api, &page.app.name);
    let (name, directory) = (fields.raw("file_name"), fields.required("directory")?);
    let header = header(name, fields.parse("file_size", "the file's size")?)?;
    let rows =
        volumes::rows(&steps::current_release(api, app).await?, api.app_info(app).await?.volumes);
    let mount = rows.into_iter().filter(|row| row.name == volume).find_map(|row| row.writable_at);
    let (_, mount) = mount.ok_or(Error::NotFound)?;
    // Files elsewhere would be lost with the job.
    let target = std::path::Path::new(directory);
    if !target.starts_with(&mount) || target.components().any(|part| part == Component::ParentDir) {
        return Err(Error::field("directory", format!("Enter {mount} or a directory below it.")));
    }
    // The final dot keeps the file from taking the name of a missing directory.
    let copy = NewCopy { direction: CopyDirection::Upload, path: format!("{directory}/.") };
    let connection = api.copy_files(app, fields.required("job")?, &copy).await?;
    let (mut reader, mut writer) = Attachment::over(connection).split();
    let input = async {
        // After an incomplete file, the job reports a truncated archive.
        let _ = send(&mut writer, &header, file).await;
        let _ = writer.send(&ClientFrame::Stdin(Bytes::new())).await;
        std::future::pending::<Result<()>>().await
    };
    tokio::select! {
        result = exit(&mut reader) => result?,
        result = input => result?,
    }
    Ok(Done::notice(ui::plain(format!("{name} was uploaded to {directory}."))))
}
