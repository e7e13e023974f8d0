//! The addresses that [`network`](super::network) has assigned to this host: at most one IPv4 and
//! one IPv6 address. Even after an error, an address is tracked until the kernel has removed it,
//! because the DHCP server may give it to another host.

use std::io;
use std::net::IpAddr;

use rustix::io::Errno;

use super::netlink::Netlink;

/// An address of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InterfaceAddress {
    /// The interface's number.
    pub(super) interface: u32,
    pub(super) address: IpAddr,
    /// Length of the network prefix in bits.
    pub(super) prefix: u8,
    /// The default gateway.
    pub(super) gateway: Option<IpAddr>,
}

/// Sets and removes addresses. Implemented by netlink, and by a fake kernel in tests.
pub(super) trait AddressKernel {
    /// Sets an address, which may be there already, and then its gateway.
    fn set(&self, new: &InterfaceAddress) -> io::Result<()>;

    /// Removes an address. Removing an interface's last address also removes its routes.
    fn remove(&self, old: &InterfaceAddress) -> io::Result<()>;
}

impl AddressKernel for Netlink {
    fn set(&self, new: &InterfaceAddress) -> io::Result<()> {
        self.add_address(new.interface, new.address, new.prefix)?;
        new.gateway
            .map_or(Ok(()), |gateway| self.set_gateway(new.interface, gateway))
    }

    fn remove(&self, old: &InterfaceAddress) -> io::Result<()> {
        self.remove_address(old.interface, old.address, old.prefix)
    }
}

/// The addresses that may be configured in the kernel.
#[derive(Debug, Default)]
pub(super) struct MachineAddresses {
    ipv4: Option<InterfaceAddress>,
    ipv6: Option<InterfaceAddress>,
}

impl MachineAddresses {
    /// Sets an address, which replaces the previous one.
    ///
    /// # Errors
    /// The kernel refuses a step. The next call resumes at that step.
    pub(super) fn set(
        &mut self,
        kernel: &impl AddressKernel,
        new: InterfaceAddress,
    ) -> io::Result<()> {
        let held = match new.address {
            IpAddr::V4(_) => &mut self.ipv4,
            IpAddr::V6(_) => &mut self.ipv6,
        };
        // Remove first: the kernel would remove the new address along with an older one of its
        // subnet.
        if *held != Some(new) {
            remove(kernel, held)?;
        }
        // Record it first: the kernel may accept the address and refuse its gateway.
        *held = Some(new);
        kernel.set(&new)
    }

    /// Leaves the machine without an IPv4 address.
    ///
    /// # Errors
    /// The kernel refuses. The next call, or the next `set` of an IPv4 address, retries the
    /// removal.
    pub(super) fn remove_ipv4(&mut self, kernel: &impl AddressKernel) -> io::Result<()> {
        remove(kernel, &mut self.ipv4)
    }
}

fn remove(kernel: &impl AddressKernel, held: &mut Option<InterfaceAddress>) -> io::Result<()> {
    let removed = held.map_or(Ok(()), |old| kernel.remove(&old));
    if let Err(error) = removed {
        match error.raw_os_error().map(Errno::from_raw_os_error) {
            // The address was never set, or was removed with its interface.
            Some(Errno::ADDRNOTAVAIL | Errno::NODEV) => {}
            _ => return Err(error),
        }
    }
    *held = None;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// Refuses one request.
    struct FakeKernel {
        addresses: RefCell<Vec<InterfaceAddress>>,
        until_failure: Cell<u32>,
    }

    impl FakeKernel {
        fn fails(&self) -> bool {
            let left = self.until_failure.get();
            self.until_failure.set(left.wrapping_sub(1));
            left == 0
        }

        /// Returns whether it was there.
        fn forget(&self, old: &InterfaceAddress) -> bool {
            let mut addresses = self.addresses.borrow_mut();
            let before = addresses.len();
            addresses.retain(|it| (it.interface, it.address) != (old.interface, old.address));
            addresses.len() < before
        }
    }

    impl AddressKernel for FakeKernel {
        fn set(&self, new: &InterfaceAddress) -> io::Result<()> {
            self.forget(new);
            let fails = self.fails();
            self.addresses.borrow_mut().push(InterfaceAddress {
                gateway: new.gateway.filter(|_| !fails),
                ..*new
            });
            match fails {
                true => Err(Errno::NOBUFS.into()),
                false => Ok(()),
            }
        }

        fn remove(&self, old: &InterfaceAddress) -> io::Result<()> {
            match self.fails() {
                true => Err(Errno::NOBUFS.into()),
                false if self.forget(old) => Ok(()),
                false => Err(Errno::ADDRNOTAVAIL.into()),
            }
        }
    }

    fn address(interface: u32, last: u8) -> InterfaceAddress {
        InterfaceAddress {
            interface,
            address: [10, 0, 3, last].into(),
            prefix: 24,
            gateway: Some([10, 0, 3, 1].into()),
        }
    }

    #[test]
    fn only_the_last_address_remains_after_any_failure() {
        for until_failure in 0..8 {
            let kernel = FakeKernel {
                addresses: RefCell::default(),
                until_failure: Cell::new(until_failure),
            };
            let mut addresses = MachineAddresses::default();
            // A failed step is not always repeated: another lease or port may come first.
            for new in [address(2, 9), address(2, 10), address(3, 10)] {
                let _ = addresses.set(&kernel, new);
            }
            let last = address(3, 11);
            while addresses.set(&kernel, last).is_err() {}
            assert_eq!(*kernel.addresses.borrow(), [last], "{until_failure}");
            while addresses.remove_ipv4(&kernel).is_err() {}
            assert_eq!(*kernel.addresses.borrow(), [], "{until_failure}");
        }
    }
}
