//! Compatibility of releases: a release understands itself, the one before it and the one after it. So a cluster can be upgraded node by
//! node, one release at a time, and stays one cluster meanwhile.
//!
//! Releases with the same major and minor number send the same messages. Each release understands the messages of the one before. As long
//! as it may talk to that one, it sends no message that the older release does not understand.

use std::fmt;

use quorate_model::wire_struct;

/// The number of a release. Source: semantic versioning, where a minor release may add features and not remove any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Release {
    /// Increases when a release cannot understand the messages of the one before.
    pub major: u32,
    /// Increases when a release sends new messages.
    pub minor: u32,
    /// Increases for all other releases.
    pub patch: u32,
}

impl Release {
    /// The release of this build.
    pub const OWN: Self = Self {
        major: number(env!("CARGO_PKG_VERSION_MAJOR")),
        minor: number(env!("CARGO_PKG_VERSION_MINOR")),
        patch: number(env!("CARGO_PKG_VERSION_PATCH")),
    };

    /// Whether nodes of the two releases may be in one cluster.
    #[must_use]
    pub fn is_compatible(self, other: Self) -> bool {
        self.major == other.major && self.minor.abs_diff(other.minor) <= 1
    }
}

const fn number(text: &str) -> u32 {
    match u32::from_str_radix(text, 10) {
        Ok(number) => number,
        Err(_) => panic!("cargo gives the parts of a version as numbers"),
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

wire_struct!(Release { major, minor, patch });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_compatible_with_itself_and_its_neighbours() {
        let release = |major, minor, patch| Release { major, minor, patch };
        let own = release(1, 4, 2);
        for other in [own, release(1, 4, 9), release(1, 3, 0), release(1, 5, 7)] {
            assert!(own.is_compatible(other) && other.is_compatible(own), "{other}");
        }
        for far in [release(1, 2, 2), release(1, 6, 0), release(2, 4, 2), release(0, 4, 2)] {
            assert!(!own.is_compatible(far) && !far.is_compatible(own), "{far}");
        }
        assert_eq!(Release::OWN.to_string(), env!("CARGO_PKG_VERSION"));
    }
}
