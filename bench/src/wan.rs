//! A wide area network in user space: a namespace, two TUN devices and a forwarder between them
//! that delays, limits and drops.
//!
//! It stands in for `tc netem`, which small kernels do not have. [`Wan`] makes everything itself
//! and removes it when dropped. Who talks over it is not its business: what runs inside
//! [`Wan::namespace`] is reached at [`Wan::inner_address`], everything else is outside.

mod forwarder;
mod link;
mod namespace;

pub use forwarder::Traffic;
pub use link::Shape;
pub use namespace::ETHERNET_MTU;

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::Result;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;

use forwarder::Forwarder;
use namespace::NetworkNamespace;

/// The MTU between the regions of a cloud.
pub const DISTANT_MTU: u16 = 8_500;

/// A running emulation.
#[derive(Debug)]
pub struct Wan {
    // Ends before the namespace it works in is removed.
    forwarder: Forwarder,
    namespace: NetworkNamespace,
}

impl Wan {
    /// Makes a namespace with a link that neither delays nor drops; [`Wan::set_shape`] makes it
    /// a WAN link. `seed` decides which packets are lost.
    ///
    /// # Errors
    /// Says what is missing: root, `/dev/net/tun`, or the `ip` program.
    pub fn open(seed: u64) -> Result<Wan> {
        let (namespace, outer, inner) = NetworkNamespace::make()?;
        Ok(Wan {
            forwarder: Forwarder::start(outer, inner, seed)?,
            namespace,
        })
    }

    /// Changes what the link does to packets that come from now on.
    pub fn set_shape(&self, shape: Shape) {
        self.forwarder.set_shape(shape);
    }

    /// Sets the congestion control of new connections, in both directions (`bbr`, `cubic`).
    ///
    /// # Errors
    /// The kernel does not have it.
    pub fn set_congestion_control(&self, name: &str) -> Result<()> {
        self.namespace.set_congestion_control(name)
    }

    /// Sets the MTU of both ends, up to 9,000.
    ///
    /// # Errors
    /// The kernel rejects it.
    pub fn set_mtu(&self, mtu: u16) -> Result<()> {
        self.namespace.set_mtu(mtu)
    }

    /// Runs `work` inside the namespace. Sockets that it opens stay there.
    ///
    /// # Errors
    /// The namespace cannot be entered, or `work` fails.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let namespace = File::open(format!("/run/netns/{}", self.namespace()))?;
        let enter_and_work = move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        };
        let joined = std::thread::scope(|scope| scope.spawn(enter_and_work).join());
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// What went over the link since it was opened.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.forwarder.traffic()
    }

    /// Processor time the forwarder used since it was started.
    #[must_use]
    pub fn processor_time(&self) -> Duration {
        self.forwarder.processor_time()
    }

    /// The namespace behind the link, for `ip netns exec`.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.namespace.name()
    }

    /// The settings of one more listener for a broker outside, and its address, which clients
    /// inside reach over the link.
    #[must_use]
    pub fn outer_listener(&self) -> (Settings, String) {
        let address = format!("{}:{}", namespace::OUTER_ADDRESS, free_port());
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,DISTANT:PLAINTEXT";
        let settings = Settings::default()
            .set("listeners+", format!("DISTANT://{address}"))
            .set("advertised.listeners+", format!("DISTANT://{address}"))
            .set("listener.security.protocol.map", protocols);
        (settings, address)
    }

    /// Address of what runs inside the namespace, as seen from both sides.
    #[must_use]
    pub fn inner_address(&self) -> Ipv4Addr {
        namespace::INNER_ADDRESS
    }
}
