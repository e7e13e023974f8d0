//! Resolves host names: from the hosts file, and otherwise through the C library.
//!
//! The hosts file is parsed here because musl, which the released binaries contain, misses entries
//! that Patroni finds through glibc: a name in another case, or at the very end of the file. An
//! appliance's file is also often saved by an editor on Windows or macOS.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytes;

const HOSTS_FILE: &str = "/etc/hosts";

/// How much of the hosts file is searched, in bytes. A file that blocks advertising has several MB.
const HOSTS_FILE_BYTES_MAX: u64 = 64 << 20;

/// Maximum length of a line of the hosts file, in bytes. A longer line is skipped.
const HOSTS_LINE_BYTES_MAX: usize = 64 << 10;

/// Maximum number of addresses that the hosts file yields for one name, as in musl.
const HOST_ADDRESSES_MAX: usize = 48;

/// Returns the addresses of a host, the preferred one first. A member must use [`super::resolve`].
///
/// # Errors
/// The name has no address, or the resolver fails.
#[allow(
    clippy::disallowed_methods,
    reason = "this function is the replacement"
)]
pub fn resolve_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    // Opening a pipe could block.
    if host.parse::<IpAddr>().is_err()
        && Path::new(HOSTS_FILE).is_file()
        && let Ok(file) = File::open(HOSTS_FILE)
    {
        let mut found = find(file.take(HOSTS_FILE_BYTES_MAX), host);
        found.sort_by_cached_key(|ip| rank(*ip, source_address(*ip).ok()));
        if !found.is_empty() {
            return Ok(found.into_iter().map(|ip| (ip, port).into()).collect());
        }
    }
    Ok((host, port).to_socket_addrs()?.collect())
}

/// Returns the addresses that a hosts file lists for `name`.
fn find(file: impl Read, name: &str) -> Vec<IpAddr> {
    let (mut found, mut line) = (Vec::new(), Vec::new());
    // The file can be too large to be decoded in memory.
    let text = BufReader::new(DecodeReaderBytes::new(file));
    for byte in text.bytes().map_while(Result::ok).chain(*b"\n") {
        if matches!(byte, b'\n' | b'\r') {
            if line.len() <= HOSTS_LINE_BYTES_MAX && found.len() < HOST_ADDRESSES_MAX {
                let address = address_in(&String::from_utf8_lossy(&line), name);
                found.extend(address.filter(|it| !found.contains(it)));
            }
            line.clear();
        } else if line.len() <= HOSTS_LINE_BYTES_MAX {
            line.push(byte);
        }
    }
    found
}

fn address_in(line: &str, name: &str) -> Option<IpAddr> {
    let entry = line.split('#').next()?;
    let fields = entry.split(|c: char| c.is_whitespace() || c == '\u{feff}');
    let mut fields = fields.filter(|field| !field.is_empty());
    let address = fields.next()?;
    fields.find(|field| field.eq_ignore_ascii_case(name))?;
    address.parse().ok()
}

/// Returns a key that sorts destinations as `getaddrinfo` does (RFC 6724, rules 1, 2, 5 and 6):
/// first those with a route and a source address of the same kind, and then by precedence.
fn rank(destination: IpAddr, source: Option<IpAddr>) -> (bool, bool, u8) {
    let kind = |ip| match ip {
        IpAddr::V6(ip) if ip.is_unicast_link_local() => 3,
        IpAddr::V6(ip) if ip.is_unique_local() => 2,
        IpAddr::V4(_) => 1,
        IpAddr::V6(_) => 0,
    };
    let wanted = kind(destination);
    (source.is_none(), source.map(kind) != Some(wanted), wanted)
}

/// Returns the address from which this host would send to `destination`. No packet is sent.
pub(super) fn source_address(destination: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((destination, 9))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(file: &[u8]) -> String {
        let found: Vec<_> = find(file, "Pg1").iter().map(IpAddr::to_string).collect();
        found.join(" ")
    }

    #[test]
    fn entry_is_found_however_the_file_was_saved() {
        for text in [
            "10.0.1.1 pg1",
            "10.0.1.1 pg1.example.org PG1\n",
            "10.0.2.1 pg2\r\n10.0.1.1 pg1\r\n",
            "# servers\r10.0.1.1 pg1\r10.0.2.1 pg2\r",
            " \t10.0.1.1\u{a0}pg1# primary\n\n10.0.1.1 pg1 \n",
            "# \u{4e0a}10.0.0.7 pg1\n\u{feff}10.0.1.1 pg1\n",
            &format!("10.0.1.1 {}pg1\n", "alias ".repeat(200)),
        ] {
            let marked = format!("\u{feff}{text}");
            for file in [
                text.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                [b"# Z\xfcrich\n", text.as_bytes()].concat(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!(addresses(&file), "10.0.1.1", "{}", file.escape_ascii());
            }
        }
    }

    #[test]
    fn comments_similar_names_and_malformed_lines_are_skipped() {
        let file = "#10.0.0.1 pg1\n10.0.0.2 pg2 # pg1\n10.0.0.3 pg10 xpg1 pg1.example.org pg1é\n\
                    pg1 10.0.0.4\n10.0.0.256 pg1\npg1\n10.0.1.1 pg1\nfd00::1 pg1\n";
        assert_eq!(addresses(file.as_bytes()), "10.0.1.1 fd00::1");
    }

    #[test]
    fn line_length_and_number_of_addresses_are_limited() {
        let long = format!("::2 pg1{}\n::1 pg1", " ".repeat(HOSTS_LINE_BYTES_MAX));
        assert_eq!(addresses(long.as_bytes()), "::1");
        let many: Vec<_> = (0..999).map(|it| format!("::{it} pg1\n")).collect();
        let found = find(many.concat().as_bytes(), "pg1");
        assert_eq!(found.len(), HOST_ADDRESSES_MAX);
    }

    #[test]
    fn ipv6_is_preferred_only_with_a_suitable_route() {
        let ranks = [
            ("2001:db8::1", "2001:db8::9"),
            ("10.0.1.1", "10.0.3.9"),
            ("fd00::1", "fd00::9"),
            ("2001:db8::1", "fe80::9"),
            ("2001:db8::1", "no route"),
        ]
        .map(|(to, from)| rank(to.parse().unwrap(), from.parse().ok()));
        assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
    }
}
