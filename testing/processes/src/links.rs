//! Links between nodes that a test can cut, without root.
//!
//! **Idea.** A proxy listens on the peer address of each node. The handshake of a connection tells
//! it which node has dialed. While the link is cut, the proxy forwards nothing. The nodes see
//! silence, as when packets are lost.

use crate::read::read_some;
use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

/// The fixed part of the handshake in `store/node/driver/src/transport/handshake.rs`. Its last two
/// bytes are the length of a comma-separated list, which begins with the peer address of the
/// dialer.
const HELLO_LEN_BYTES: usize = 79;
const BUFFER_LEN_BYTES: usize = 16 << 10;

/// The peer addresses of two nodes, in no order.
type Link = BTreeSet<String>;

/// The state of all links of a cluster.
#[derive(Default)]
pub(crate) struct Links {
    cut: Mutex<BTreeSet<Link>>,
    healed: Condvar,
}

impl Links {
    /// Cuts the link between the nodes with these peer addresses.
    pub(crate) fn cut(&self, first: &str, second: &str) {
        self.cut
            .lock()
            .expect("no holder panics")
            .insert(Link::from([first, second].map(str::to_owned)));
    }

    pub(crate) fn heal(&self) {
        self.cut.lock().expect("no holder panics").clear();
        self.healed.notify_all();
    }

    fn wait_while_cut(&self, link: &Link) {
        let cut = self.cut.lock().expect("no holder panics");
        drop(self.healed.wait_while(cut, |cut| cut.contains(link)));
    }

    /// Carries one connection to the node that listens on `hidden`.
    fn carry(&self, mut dialer: &TcpStream, hidden: &str) -> io::Result<()> {
        let mut hello = [0; HELLO_LEN_BYTES];
        dialer.read_exact(&mut hello)?;
        let [.., low, high] = hello;
        let mut list = vec![0; u16::from_le_bytes([low, high]).into()];
        dialer.read_exact(&mut list)?;
        let from = String::from_utf8_lossy(&list).split(',').next().unwrap_or_default().to_owned();
        let link = Link::from([from, dialer.local_addr()?.to_string()]);

        self.wait_while_cut(&link);
        let mut acceptor = TcpStream::connect(hidden)?;
        acceptor.set_nodelay(true)?;
        dialer.set_nodelay(true)?;
        acceptor.write_all(&[&hello[..], &list].concat())?;
        thread::scope(|scope| {
            scope.spawn(|| self.forward(&link, &acceptor, dialer));
            self.forward(&link, dialer, &acceptor);
        });
        Ok(())
    }

    fn forward(&self, link: &Link, from: &TcpStream, mut to: &TcpStream) {
        let mut buffer = [0; BUFFER_LEN_BYTES];
        loop {
            let len = read_some(from, &mut buffer).unwrap_or(0);
            self.wait_while_cut(link);
            if len == 0 || to.write_all(&buffer[..len]).is_err() {
                // This also ends the thread for the other direction.
                let _ = to.shutdown(Shutdown::Both);
                return;
            }
        }
    }
}

/// The proxy in front of one node. It stops listening when this is dropped.
pub(crate) struct Proxy {
    address: String,
    is_over: Arc<AtomicBool>,
}

impl Proxy {
    /// Listens on `address`, and forwards to `hidden`.
    pub(crate) fn start(links: Arc<Links>, address: &str, hidden: String) -> Proxy {
        let listener = TcpListener::bind(address).expect("the peer address is free");
        let is_over = Arc::new(AtomicBool::new(false));
        let proxy = Proxy { address: address.to_owned(), is_over: is_over.clone() };
        thread::spawn(move || {
            for dialer in
                listener.incoming().take_while(|_| !is_over.load(Ordering::SeqCst)).flatten()
            {
                let links = links.clone();
                let hidden = hidden.clone();
                // An error closes the connection, and the node dials again.
                thread::spawn(move || links.carry(&dialer, &hidden));
            }
        });
        proxy
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        // This wakes the thread.
        let _ = TcpStream::connect(&self.address);
    }
}
