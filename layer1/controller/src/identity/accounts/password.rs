//! Hashes passwords with Argon2id (19 MiB, two passes), a few at a time and outside the async threads.

use argon2::Argon2;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier};
use kit_http::ApiError;
use kit_shares::Shares;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::attempts::ClientAddress;
use crate::error::{Error, Result};
use crate::state::Controller;

/// Hashes that are computed at a time. This bounds their CPU and memory use.
static RUNNING: Semaphore = Semaphore::const_new(2);

/// The requests that wait for their turn to hash a password, by client address.
struct Queue(Shares);

impl Default for Queue {
    fn default() -> Self {
        Self(Shares::of_addresses(64, 8))
    }
}

/// The permission to compute one hash. Do not wait for it while holding a database connection.
pub(super) struct Hasher(SemaphorePermit<'static>);

impl Hasher {
    pub(super) async fn acquire(controller: &Controller, address: &ClientAddress) -> Result<Self> {
        let _waiting = controller.shared::<Queue>().0.try_take(&address.0).map_err(|full| {
            ApiError::rate_limited(format!("too many concurrent logins ({full}): try again"))
        })?;
        RUNNING.acquire().await.map(Self).map_err(|error| Error::internal(&error))
    }

    /// A salted hash in the PHC string format.
    pub(super) async fn hash(self, password: &str) -> Result<String> {
        let password = password.to_owned();
        self.run(move || hash(&password)).await?.map_err(|error| Error::internal(&error))
    }

    /// Whether the password matches. Without a stored hash it does not, after the same amount of work.
    pub(super) async fn verify(self, password: &str, stored: Option<String>) -> Result<bool> {
        let password = password.to_owned();
        self.run(move || {
            let Some(stored) = stored else {
                drop(std::hint::black_box(hash(&password)));
                return false;
            };
            let argon2 = Argon2::default();
            PasswordVerifier::<str>::verify_password(&argon2, password.as_bytes(), &stored).is_ok()
        })
        .await
    }

    async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let Self(permit) = self;
        // The thread owns the permit, because it continues when the client disconnects.
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        thread.await.map_err(|error| Error::internal(&error))
    }
}

fn hash(password: &str) -> argon2::password_hash::Result<String> {
    let salt: [u8; 16] = rand::random();
    Ok(Argon2::default().hash_password_with_salt(password.as_bytes(), &salt)?.to_string())
}
