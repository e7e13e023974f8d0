//! The addresses that this machine has by [`network`](super::network): one IPv4 and one IPv6
//! address at most. Whatever fails, an address is remembered until the kernel has removed it: its
//! DHCP server may give it to another machine.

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

/// What sets addresses and removes them: the kernel, or that of a test.
pub(super) trait AddressKernel {
    /// Sets an address, which may be there already, and then its gateway.
    fn set(&self, new: &InterfaceAddress) -> io::Result<()>;

    /// Removes an address. With the last one of an interface go its routes.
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

/// What the kernel may have.
#[derive(Debug, Default)]
pub(super) struct MachineAddresses {
    ipv4: Option<InterfaceAddress>,
    ipv6: Option<InterfaceAddress>,
}

impl MachineAddresses {
    /// Sets an address in the place of the one before.
    ///
    /// # Errors
    /// The kernel refuses a step. The next call goes on from there.
    pub(super) fn set(
        &mut self,
        kernel: &impl AddressKernel,
        new: InterfaceAddress,
    ) -> io::Result<()> {
        let held = match new.address {
            IpAddr::V4(_) => &mut self.ipv4,
            IpAddr::V6(_) => &mut self.ipv6,
        };
        // First: the kernel removes an address with the one that its network had before.
        if *held != Some(new) {
            remove(kernel, held)?;
        }
        // Before it is set: the kernel may take it and refuse its gateway.
        *held = Some(new);
        kernel.set(&new)
    }

    /// Leaves the machine without an IPv4 address.
    ///
    /// # Errors
    /// The kernel refuses. The next call removes the address, also one that sets another.
    pub(super) fn remove_ipv4(&mut self, kernel: &impl AddressKernel) -> io::Result<()> {
        remove(kernel, &mut self.ipv4)
    }
}

fn remove(kernel: &impl AddressKernel, held: &mut Option<InterfaceAddress>) -> io::Result<()> {
    let removed = held.map_or(Ok(()), |old| kernel.remove(&old));
    if let Err(error) = removed {
        match error.raw_os_error().map(Errno::from_raw_os_error) {
            // It was never set, or has gone with its interface.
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
    fn whatever_fails_only_the_last_address_stays_with_its_gateway() {
        for until_failure in 0..8 {
            let kernel = FakeKernel {
                addresses: RefCell::default(),
                until_failure: Cell::new(until_failure),
            };
            let mut addresses = MachineAddresses::default();
            // What fails is not always repeated: another lease or port may come first.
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
