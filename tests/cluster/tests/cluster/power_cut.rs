//! The harness's power cut itself: other tests prove nothing if it is gentler than a real one.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Child;

use anyhow::ensure;
use cluster_tests::TIMEOUT;
use cluster_tests::several::in_namespace;
use harness::hosts::{Host, Hosts};

#[test]
fn a_power_cut_loses_unsynced_files() -> anyhow::Result<()> {
    let host = Hosts::in_sandbox()?.add("cutfiles")?;
    host.bound_disk("256M")?;
    // A file system in an image on the disk, like a volume with a size.
    let (image, volume) = (host.data_dir().join("volume.img"), host.data_dir().join("volume"));
    let (image, volume) = (&*image.to_string_lossy(), &*volume.to_string_lossy());
    let mount = ["mount", "-o", "loop", image, volume];
    host.run(&["mkdir", volume])?;
    host.run(&["mkfs.ext4", "-q", image, "32M"])?;
    host.run(&mount)?;
    let directories = [&host.data_dir(), Path::new(volume)].map(|it| host.path_from_outside(it));
    for directory in &directories {
        fs::write(directory.join("synced"), "data")?;
        File::open(directory.join("synced"))?.sync_all()?;
        File::open(directory)?.sync_all()?;
    }
    directories.iter().try_for_each(|directory| fs::write(directory.join("unsynced"), "data"))?;

    host.power_cut()?;
    ensure!(!directories[1].join("synced").exists(), "the volume is still mounted");
    host.run(&mount)?;
    for directory in &directories {
        let read = |name| fs::read_to_string(directory.join(name)).unwrap_or_default();
        assert_eq!([read("synced"), read("unsynced")], ["data", ""], "{}", directory.display());
        fs::write(directory.join("new"), "the disk accepts writes again")?;
    }
    Ok(())
}

#[test]
fn a_power_cut_closes_no_connection() -> anyhow::Result<()> {
    let hosts = Hosts::in_sandbox()?;
    let (host, peer) = (hosts.add("cutlink")?, hosts.add("cutpeer")?);
    let (network, ip) = (File::open("/run/netns/cutpeer")?, peer.ip);
    let listener = in_namespace(network, move || TcpListener::bind((ip, 0)))?.join().unwrap()?;
    let (mut client, mut stream) = connect(&host, &listener)?;

    let refused = host.power_cut().unwrap_err().to_string();
    ensure!(refused.contains("has no disk of its own"), "{refused}");
    ensure!(client.try_wait()?.is_none(), "a refused power cut has killed a process");

    host.bound_disk("64M")?;
    host.power_cut()?;
    ensure!(!client.wait()?.success());
    host.power_on()?;
    let sockets = host.command("ss").args(["--tcp", "--no-header"]).output()?;
    ensure!(sockets.status.success() && sockets.stdout.is_empty(), "a FIN may follow: {sockets:?}");
    // A FIN or RST would have arrived before the packets of a new connection.
    let (mut next, _stream) = connect(&host, &listener)?;
    stream.set_nonblocking(true)?;
    assert_eq!(stream.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));

    // The restarted host does not know the connection.
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"x")?;
    let reset = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(reset, Err(ErrorKind::ConnectionReset));
    host.kill_processes()?;
    next.wait()?;
    Ok(())
}

/// Starts a process on the host that connects to the listener and stays idle.
fn connect(host: &Host, listener: &TcpListener) -> anyhow::Result<(Child, TcpStream)> {
    let address = listener.local_addr()?;
    let mut bash = host.command("bash");
    bash.args(["-c", r#"exec sleep infinity 3<>"/dev/tcp/$0/$1""#]);
    let child = bash.args([address.ip().to_string(), address.port().to_string()]).spawn()?;
    listener.set_nonblocking(true)?;
    let accepted = harness::hosts::eventually(TIMEOUT, || listener.accept().ok());
    let (stream, _) = accepted.ok_or_else(|| anyhow::anyhow!("{} did not connect", host.id))?;
    Ok((child, stream))
}
