//! Takes `host:port` apart without validating it.
//!
//! Use [`PeerAddr`](crate::runtime::transport::PeerAddr) for an address that is dialled. These functions serve the texts
//! that it refuses: a listen address may have port 0, and a `Host` header or a node's name may have no port.

/// Returns the host, with its brackets if it has any, and the port if there is one.
pub(crate) fn split(address: &str) -> (&str, Option<&str>) {
    match address.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    }
}

/// Returns the host without port and brackets.
#[cfg(feature = "pages")]
pub(crate) fn host(address: &str) -> &str {
    let (host, _) = split(address);
    host.strip_circumfix('[', ']').unwrap_or(host)
}

#[cfg(all(test, feature = "pages"))]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_optional_also_after_an_ipv6_address() {
        for (address, parts, bare) in [
            ("node-a:0", ("node-a", Some("0")), "node-a"),
            ("node-a", ("node-a", None), "node-a"),
            ("[::1]:80", ("[::1]", Some("80")), "::1"),
            ("[::1]", ("[::1]", None), "::1"),
        ] {
            assert_eq!((split(address), host(address)), (parts, bare));
        }
    }
}
