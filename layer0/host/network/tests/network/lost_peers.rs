//! A peer whose host loses power closes no connections.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use host_network::Partition;
use socket2::{SockFilter, SockRef};

use crate::world::{attach, in_a_world, inside};

/// The BPF instruction `ret #0`. The kernel then acknowledges nothing on that socket.
const DROP_ALL: SockFilter = SockFilter::new(0x06, 0, 0, 0);
/// The kernel checks its limit of 102 s only at a retransmission, and those are up to 120 s apart.
const TIMEOUT: Duration = Duration::from_secs(300);
/// More than the buffers of both sockets.
const RESPONSE_SIZE: u64 = 64 << 20;

#[test]
fn a_job_drops_a_lost_client_but_waits_for_one_that_does_not_read() {
    in_a_world(|world| async move {
        let network = world.network().await;
        let server = attach(&network, "server", Partition::User).await;
        let client = attach(&network, "client", Partition::User).await;
        let address = (server.ip, 8080);
        let listener = inside(&server.netns, move || TcpListener::bind(address).unwrap());
        let connect = || {
            let stream = inside(&client.netns, move || TcpStream::connect(address).unwrap());
            (stream, listener.accept().unwrap().0)
        };

        let (mut stalled, mut to_stalled) = connect();
        let sender = std::thread::spawn(move || {
            std::io::copy(&mut std::io::repeat(0).take(RESPONSE_SIZE), &mut to_stalled)
        });
        stalled.peek(&mut [0]).unwrap();

        let (lost, mut to_lost) = connect();
        SockRef::from(&lost).attach_filter(&[DROP_ALL]).unwrap();
        to_lost.write_all(b"response").unwrap();
        to_lost.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The read timeout would be WouldBlock.
        assert_eq!(to_lost.read_exact(&mut [0]).unwrap_err().kind(), ErrorKind::TimedOut);

        stalled.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(std::io::copy(&mut stalled, &mut std::io::sink()).unwrap(), RESPONSE_SIZE);
        sender.join().unwrap().unwrap();
    });
}
