//! The lower bound for the latency of a replicated write: a message to another node, one sync of its disk, and its
//! response.
//!
//! A bare program measures it on the same machine: one thread for each node, and no protocol. Where all nodes share a
//! disk, as in these comparisons, the leader and both followers sync it at the same time. So the program also measures
//! that: a write is done when the leader and one follower have synced it.

use std::fs::{File, OpenOptions};
use std::net::UdpSocket;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

/// About the size of a write with its key, and of an acknowledgment.
const MESSAGE_LEN_BYTES: usize = 320;
const RESPONSE_LEN_BYTES: usize = 40;
const BLOCK_LEN_BYTES: usize = 4096;
/// The file is written in advance, so that a sync does not have to extend it.
const BLOCKS: u64 = 2048;
const LONGEST: Duration = Duration::from_secs(2);
/// Loopback loses no message, but no thread may wait forever.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Medians in µs.
#[derive(Clone, Copy)]
pub struct Bounds {
    /// One sync and two messages.
    pub alone: f64,
    /// The time while all three nodes sync the same disk.
    pub shared_disk: f64,
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Bounds { alone, shared_disk } = self;
        write!(
            f,
            "One sync and two messages take {alone:.0} µs, and {shared_disk:.0} µs while all three nodes sync "
        )?;
        write!(f, "the same disk (medians).")
    }
}

/// Measures both. `dir` must be on the disk of the servers.
///
/// # Errors
/// If a file or a socket failed.
pub fn measure(dir: &Path) -> Result<Bounds, String> {
    let failed = |source| format!("cannot measure the bound: {source}");
    let alone = median_us(dir, 1, false).map_err(failed)?;
    Ok(Bounds { alone, shared_disk: median_us(dir, 2, true).map_err(failed)? })
}

fn median_us(dir: &Path, followers: usize, leader_syncs: bool) -> io::Result<f64> {
    let leader = socket()?;
    let mut others = Vec::new();
    for number in 0..followers {
        let (follower, disk) = (socket()?, file(&dir.join(format!("bound-{number}")))?);
        others.push(follower.local_addr()?);
        thread::spawn(move || follow(&follower, &disk));
    }
    let disk = file(&dir.join("bound-leader"))?;
    let (begun, mut times) = (Instant::now(), Vec::new());
    for at in 0..BLOCKS {
        if begun.elapsed() > LONGEST {
            break;
        }
        let (sent, mut message) = (Instant::now(), [1; MESSAGE_LEN_BYTES]);
        message[..8].copy_from_slice(&at.to_le_bytes());
        for other in &others {
            leader.send_to(&message, other)?;
        }
        if leader_syncs {
            write(&disk, at)?;
        }
        // The slower follower's response to an earlier write may still arrive.
        let mut response = [0; RESPONSE_LEN_BYTES];
        while leader.recv(&mut response)? < 8 || response[..8] != at.to_le_bytes() {}
        times.push(sent.elapsed().as_secs_f64() * 1e6);
    }
    for other in &others {
        leader.send_to(&[], other)?;
    }
    Ok(super::median(&times))
}

/// Syncs and confirms each write, until an empty message comes.
fn follow(socket: &UdpSocket, disk: &File) -> io::Result<()> {
    loop {
        let mut message = [0; MESSAGE_LEN_BYTES];
        let (len_bytes, leader) = socket.recv_from(&mut message)?;
        let Some(at) = message[..len_bytes].first_chunk() else { return Ok(()) };
        write(disk, u64::from_le_bytes(*at))?;
        let mut response = [0; RESPONSE_LEN_BYTES];
        response[..8].copy_from_slice(at);
        socket.send_to(&response, leader)?;
    }
}

fn write(disk: &File, at: u64) -> io::Result<()> {
    disk.write_all_at(&[1; BLOCK_LEN_BYTES], at * BLOCK_LEN_BYTES as u64)?;
    disk.sync_data()
}

fn socket() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

fn file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(path)?;
    file.write_all_at(&vec![0; BLOCKS as usize * BLOCK_LEN_BYTES], 0)?;
    file.sync_all()?;
    Ok(file)
}
