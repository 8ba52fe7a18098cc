//! Sets of IP addresses. With them, any order of `allow` and `deny`, and any formula over networks, comes to one list.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use quorate_service_catalog::Network;

/// The last address of IPv4 and of IPv6.
const LAST: [u128; 2] = [u32::MAX as u128, u128::MAX];

/// For IPv4 and for IPv6: the first and last addresses of ranges, which are in order and do not touch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Addresses([Vec<(u128, u128)>; 2]);

impl Addresses {
    pub(crate) fn all() -> Self {
        Self::default().others()
    }

    pub(crate) fn parse(networks: &[String]) -> Result<Self, String> {
        let number = |ip| match ip {
            IpAddr::V4(ip) => u128::from(ip.to_bits()),
            IpAddr::V6(ip) => ip.to_bits(),
        };
        let mut set = Self::default();
        for network in networks {
            let (first, last) = network.parse::<Network>()?.bounds();
            set.0[usize::from(first.is_ipv6())].push((number(first), number(last)));
        }
        Ok(set.or(&Self::default()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges() == 0
    }

    pub(crate) fn ranges(&self) -> usize {
        self.0[0].len() + self.0[1].len()
    }

    pub(crate) fn or(&self, other: &Self) -> Self {
        let mut union = Self::default();
        for (family, joined) in union.0.iter_mut().enumerate() {
            let mut ranges = [&self.0[family][..], &other.0[family]].concat();
            ranges.sort();
            for (first, last) in ranges {
                match joined.last_mut() {
                    Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                    _ => joined.push((first, last)),
                }
            }
        }
        union
    }

    pub(crate) fn others(&self) -> Self {
        let mut others = Self::default();
        for (family, gaps) in others.0.iter_mut().enumerate() {
            let mut next = Some(0);
            for &(first, last) in &self.0[family] {
                gaps.extend(next.filter(|next| *next < first).map(|next| (next, first - 1)));
                next = (last < LAST[family]).then(|| last + 1);
            }
            gaps.extend(next.map(|next| (next, LAST[family])));
        }
        others
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        self.others().or(other).others()
    }

    /// The fewest networks that make up the set.
    pub(crate) fn networks(&self) -> Vec<String> {
        let mut networks = Vec::new();
        for (family, width) in [32, 128].into_iter().enumerate() {
            for &(mut first, last) in &self.0[family] {
                loop {
                    let mask = |bits: u32| u128::MAX.checked_shr(128 - bits).unwrap_or(0);
                    let fitting = (0..=first.trailing_zeros().min(width)).rfind(|bits| first | mask(*bits) <= last);
                    let bits = fitting.unwrap_or(0);
                    let ip = match u32::try_from(first) {
                        Ok(first) if family == 0 => Ipv4Addr::from_bits(first).to_string(),
                        _ => Ipv6Addr::from_bits(first).to_string(),
                    };
                    networks.push(if bits == 0 { ip } else { format!("{ip}/{}", width - bits) });
                    if first | mask(bits) == last {
                        break;
                    }
                    first = (first | mask(bits)) + 1;
                }
            }
        }
        networks
    }
}
