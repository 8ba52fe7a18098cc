//! A set of networks, as sorted ranges that do not overlap. A look-up is a binary search, so a block list may be long.

use std::net::IpAddr;

use quorate_service_catalog::Network;

/// The first and the last address of each range. The families are apart, so that `::/0` has no IPv4 address.
pub(super) struct Networks {
    v4: Box<[(u32, u32)]>,
    v6: Box<[(u128, u128)]>,
}

impl Networks {
    pub fn new(networks: &[Network]) -> Self {
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        let wide = |address: IpAddr| match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits(),
        };
        for (first, last) in networks.iter().map(Network::bounds) {
            match (first.to_canonical(), last.to_canonical()) {
                (IpAddr::V4(first), IpAddr::V4(last)) => v4.push((first.to_bits(), last.to_bits())),
                _ => v6.push((wide(first), wide(last))),
            }
        }
        Self { v4: merge(v4), v6: merge(v6) }
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        match address.to_canonical() {
            IpAddr::V4(address) => is_within(&self.v4, address.to_bits()),
            IpAddr::V6(address) => is_within(&self.v6, address.to_bits()),
        }
    }
}

fn merge<T: Ord + Copy>(mut ranges: Vec<(T, T)>) -> Box<[(T, T)]> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
    ranges.into()
}

fn is_within<T: Ord + Copy>(ranges: &[(T, T)], address: T) -> bool {
    ranges.get(ranges.partition_point(|(_, last)| *last < address)).is_some_and(|(first, _)| *first <= address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contains(networks: &str, address: &str) -> bool {
        let networks: Vec<_> = networks.split(' ').map(|text| text.parse().expect("a network")).collect();
        Networks::new(&networks).contains(address.parse().expect("an address"))
    }

    #[test]
    fn nested_networks_keep_the_edges_of_the_widest() {
        let networks = "10.1.0.0/16 10.0.0.7/8 10.0.0.0/24 12.0.0.1 fd00::/8";
        for inside in ["10.0.0.0", "10.2.0.0", "10.255.255.255", "12.0.0.1", "fdff::1"] {
            assert!(contains(networks, inside), "{inside}");
        }
        for outside in ["9.255.255.255", "11.0.0.0", "12.0.0.2", "fe00::", "::a00:1"] {
            assert!(!contains(networks, outside), "{outside}");
        }
    }

    #[test]
    fn a_mapped_address_is_an_ipv4_address_on_both_sides() {
        assert!(contains("10.0.0.0/8", "::ffff:10.1.2.3"));
        assert!(contains("::ffff:10.0.0.0/104", "10.1.2.3"));
        assert!(!contains("::/0", "::ffff:10.1.2.3"));
        assert!(!contains("0.0.0.0/0", "::1"));
    }
}
