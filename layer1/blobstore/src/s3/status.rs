//! Reports where the files are, how many have yet to be moved, and what is wrong. It needs only the database.

use controller_api::{BlobStorage, BlobUsage};
use kit_pg::{PgError, Pool, Row};

use super::{Directory, ENDPOINT, mover};

const TOTALS: &str = "count(*) AS files, coalesce(sum(files.size), 0)::bigint AS bytes";

pub(crate) async fn get(pool: &Pool) -> Result<BlobStorage, PgError> {
    let mut client = pool.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    let query = format!(
        "SELECT {TOTALS}, pg_total_relation_size('file_chunks') AS disk FROM files \
         WHERE deleted_at IS NULL AND backend = 'postgres'"
    );
    let database = db.query_one(&query, &[]).await?;
    let mut status = BlobStorage {
        location: BlobStorage::POSTGRES.to_owned(),
        usage: vec![usage(BlobStorage::POSTGRES.to_owned(), &database)],
        database_bytes: count(&database, "disk"),
        ..BlobStorage::default()
    };
    let query = format!(
        "SELECT {}, keep_days, is_target, is_foreign, problem, files, bytes FROM buckets, \
         LATERAL (SELECT {TOTALS} FROM files JOIN objects USING (object_id) \
                  WHERE objects.bucket_id = buckets.bucket_id AND deleted_at IS NULL) AS totals \
         ORDER BY is_target DESC, bucket_id",
        Directory::COLUMNS
    );
    for row in db.query(&query, &[]).await? {
        add_directory(&mut status, &row);
    }
    let query = format!(
        "SELECT {TOTALS}, count(move_error) AS failed, min(name || ': ' || move_error) AS example \
         FROM files WHERE {}",
        mover::is_misplaced()
    );
    let remaining = db.query_one(&query, &[]).await?;
    // Uploads that began before a change end in the former bucket. Older ones were probably interrupted. The mover's
    // copies, whose files have a row, are published only in the target.
    let query = "SELECT count(*) AS files FROM objects JOIN buckets USING (bucket_id) WHERE NOT is_target \
                 AND size IS NULL AND released_at IS NULL AND created_at > now() - interval '10 minutes' \
                 AND NOT EXISTS (SELECT 1 FROM files WHERE files.file_id = objects.file_id)";
    let uploads = db.query_one(query, &[]).await?;
    status.remaining_files = count(&remaining, "files") + count(&uploads, "files");
    status.remaining_bytes = count(&remaining, "bytes");
    if let Some(example) = remaining.get::<_, Option<&str>>("example") {
        let failed = count(&remaining, "failed");
        let example = example.replace(char::is_control, " ");
        status
            .problems
            .push(format!("cannot read or move {failed} of the files, such as {example}"));
    }
    Ok(status)
}

fn add_directory(status: &mut BlobStorage, row: &Row) {
    let directory = Directory::from_row(row);
    let (location, is_target) = (directory.location(), row.get::<_, bool>("is_target"));
    let usage = BlobUsage {
        endpoint: directory.variables.get(ENDPOINT).cloned(),
        keep_days: u16::try_from(row.get::<_, i32>("keep_days")).ok(),
        ..usage(location.clone(), row)
    };
    let problem = row.get::<_, Option<&str>>("problem").filter(|_| is_target || usage.files > 0);
    // It may quote the storage's response.
    let problem = problem.map(|problem| problem.replace(char::is_control, " "));
    status.problems.extend(problem.map(|problem| format!("{location}: {problem}")));
    if is_target && row.get("is_foreign") {
        status.problems.push(format!(
            "{location} belongs to the database that this one was copied from, which may delete its objects: \
             copy the files with `flynn cluster blobs move {}`",
            directory.url
        ));
    } else if is_target {
        status.location = directory.url;
    }
    status.usage.push(usage);
}

fn usage(location: String, totals: &Row) -> BlobUsage {
    let (files, bytes) = (count(totals, "files"), count(totals, "bytes"));
    BlobUsage { location, files, bytes, ..BlobUsage::default() }
}

fn count(row: &Row, column: &str) -> u64 {
    u64::try_from(row.get::<_, i64>(column)).unwrap_or(0)
}
