//! Profiles: what a member says about itself, such as its addresses, its roles and its load.

use alloc::string::String;
use core::net::SocketAddr;

use bytes::Bytes;
use quorate_model::{DecodeError, Reader, Wire, Writer, wire_struct};

/// The longest name of a zone, in bytes.
pub const ZONE_BYTES_MAX: usize = 32;
/// The longest version, in bytes.
pub const VERSION_BYTES_MAX: usize = 32;
/// The longest part that gossip transports without reading it, in bytes.
pub const EXTRA_BYTES_MAX: usize = 256;

/// What a node does, as a set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Roles(pub u32);

impl Roles {
    /// Holds replicated data.
    pub const STORE: Self = Self(1);
    /// Accepts requests of clients.
    pub const GATEWAY: Self = Self(1 << 1);
    /// Decides who joins and leaves chains.
    pub const SWAMI: Self = Self(1 << 2);
    /// Runs workflows.
    pub const WORKFLOW: Self = Self(1 << 3);
    /// Receives packets from outside.
    pub const INGRESS: Self = Self(1 << 4);
    /// Tracks flows.
    pub const TRACKER: Self = Self(1 << 5);
    /// Accepts flows for the services of its host.
    pub const HOST_AGENT: Self = Self(1 << 6);
    /// Sends packets to the outside.
    pub const EGRESS: Self = Self(1 << 7);

    const NAMES: [&str; 8] = ["store", "gateway", "swami", "workflow", "ingress", "tracker", "host-agent", "egress"];

    /// The names of the roles in the set, as far as this build knows them.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let is_in = move |(bit, _): &(usize, &str)| self.has(Self(1 << bit));
        Self::NAMES.into_iter().enumerate().filter(is_in).map(|(_, name)| name)
    }

    /// The union of both sets.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether the set contains all of `other`.
    #[must_use]
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// The addresses of a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Addresses {
    /// For clients.
    pub client: SocketAddr,
    /// For connections from other nodes.
    pub peer: SocketAddr,
    /// For the datagrams of gossip.
    pub gossip: SocketAddr,
}

impl Addresses {
    /// The same address for all three.
    #[must_use]
    pub const fn all(address: SocketAddr) -> Self {
        Self { client: address, peer: address, gossip: address }
    }
}

/// What a member says about itself. To change it, a member raises its incarnation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Profile {
    /// Its addresses.
    pub addresses: Addresses,
    /// What it does.
    pub roles: Roles,
    /// Its load, in thousandths of what it can do.
    pub load_per_mille: u16,
    /// Its zone; at most [`ZONE_BYTES_MAX`] bytes.
    pub zone: String,
    /// Which build it runs; at most [`VERSION_BYTES_MAX`] bytes.
    pub version: String,
    /// Data that gossip transports without reading it, such as the prefix lengths of chains; at most [`EXTRA_BYTES_MAX`] bytes.
    pub extra: Bytes,
}

/// Why a profile was refused. The member keeps its old one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProfileError {
    /// A part is longer than its bound. Shorten it.
    #[error("the {part} of a member is {length} bytes long, but at most {bound} fit a datagram: shorten it")]
    TooLong {
        /// Which part.
        part: &'static str,
        /// How long it is, in bytes.
        length: usize,
        /// How long it may be, in bytes.
        bound: usize,
    },
}

impl Profile {
    /// A profile that has only addresses.
    #[must_use]
    pub fn at(addresses: Addresses) -> Self {
        let (zone, version) = (String::new(), String::new());
        Self { addresses, roles: Roles::default(), load_per_mille: 0, zone, version, extra: Bytes::new() }
    }

    /// Checks the bounds.
    ///
    /// # Errors
    /// When a part is longer than its bound.
    pub fn check(&self) -> Result<(), ProfileError> {
        for (part, length, bound) in [
            ("zone", self.zone.len(), ZONE_BYTES_MAX),
            ("version", self.version.len(), VERSION_BYTES_MAX),
            ("extra part", self.extra.len(), EXTRA_BYTES_MAX),
        ] {
            if length > bound {
                return Err(ProfileError::TooLong { part, length, bound });
            }
        }
        Ok(())
    }
}

wire_struct!(Roles { 0 });
wire_struct!(Addresses { client, peer, gossip });

impl Wire for Profile {
    fn encode(&self, out: &mut Writer) {
        self.addresses.encode(out);
        self.roles.encode(out);
        u32::from(self.load_per_mille).encode(out);
        self.zone.encode(out);
        self.version.encode(out);
        self.extra.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let profile = Self {
            addresses: Addresses::decode(input)?,
            roles: Roles::decode(input)?,
            load_per_mille: u16::try_from(u32::decode(input)?).map_err(|_| DecodeError::Malformed("load"))?,
            zone: String::decode(input)?,
            version: String::decode(input)?,
            // A copy, since a slice would keep the memory of the whole datagram for as long as the member is known.
            extra: Bytes::copy_from_slice(&Bytes::decode(input)?),
        };
        profile.check().map_err(|ProfileError::TooLong { length, bound, .. }| DecodeError::TooLong {
            length: length as u64,
            bound: bound as u64,
        })?;
        Ok(profile)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn profile() -> Profile {
        let addresses = Addresses {
            client: "10.0.0.1:2379".parse().expect("an address"),
            peer: "[2001:db8::1]:2380".parse().expect("an address"),
            gossip: "10.0.0.1:7946".parse().expect("an address"),
        };
        let roles = Roles::STORE.and(Roles::GATEWAY);
        let extra = Bytes::from_static(b"chains");
        let (zone, version) = ("a".to_string(), "0.1.0".to_string());
        Profile { addresses, roles, load_per_mille: 250, zone, version, extra }
    }

    #[test]
    fn a_profile_is_read_back_as_it_was_written() {
        assert_eq!(Profile::from_bytes(profile().to_bytes()), Ok(profile()));
        assert!(profile().roles.names().eq(["store", "gateway"]));
        assert!(profile().roles.has(Roles::STORE) && !profile().roles.has(Roles::SWAMI));
    }

    #[test]
    fn a_part_beyond_its_bound_is_refused_here_and_from_outside() {
        let long = Profile { zone: "z".repeat(ZONE_BYTES_MAX + 1), ..profile() };
        let error = long.check().expect_err("it is too long");
        assert_eq!(
            error.to_string(),
            "the zone of a member is 33 bytes long, but at most 32 fit a datagram: shorten it"
        );
        assert_eq!(Profile::from_bytes(long.to_bytes()), Err(DecodeError::TooLong { length: 33, bound: 32 }));
    }
}
