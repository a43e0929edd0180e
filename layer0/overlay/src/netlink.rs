//! Netlink requests, in the network namespace of the calling thread.

use std::future::Future;
use std::time::Duration;

use rtnetlink::Handle;
use rustix::io::Errno;

/// Time limit for lost answers. The kernel answers at once.
const TIMEOUT: Duration = Duration::from_secs(20);

/// An error of a netlink request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KernelError {
    /// The netlink socket cannot be opened.
    #[error("cannot open a netlink socket")]
    Socket(#[source] std::io::Error),
    /// A request was refused.
    #[error("cannot {action} {object}")]
    Request { action: &'static str, object: String, source: rtnetlink::Error },
    /// Another program's device has the tunnel device's name.
    #[error(
        "link {0} exists and was created by another program: remove it, or give the cluster another VNI (Backend in the metadata of service flannel)"
    )]
    NameTaken(String),
    /// The kernel did not answer in time.
    #[error("the kernel did not respond within {} s", TIMEOUT.as_secs())]
    TimedOut,
}

/// Opens a socket, runs `work` with it and closes it.
pub(crate) async fn with_netlink<F, T>(work: impl FnOnce(Handle) -> F) -> Result<T, KernelError>
where
    F: Future<Output = Result<T, KernelError>>,
{
    let (connection, handle, _messages) =
        rtnetlink::new_connection().map_err(KernelError::Socket)?;
    let work = tokio::time::timeout(TIMEOUT, work(handle));
    tokio::select! {
        result = work => result.map_err(|_| KernelError::TimedOut)?,
        () = connection => Err(KernelError::Socket(std::io::ErrorKind::ConnectionAborted.into())),
    }
}

/// Awaits a request. Its error gets the action and the object.
pub(crate) async fn request<T>(
    action: &'static str,
    object: impl std::fmt::Display,
    future: impl Future<Output = Result<T, rtnetlink::Error>>,
) -> Result<T, KernelError> {
    let object = object.to_string();
    future.await.map_err(|source| KernelError::Request { action, object, source })
}

/// Whether the kernel returned this error.
pub(crate) fn is_errno(error: &rtnetlink::Error, errno: Errno) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(message) if message.raw_code() == -errno.raw_os_error())
}
