//! Quorums: how many storages a read and a write need.

use quorate_model::quorum::majority;

/// The sizes of read and write quorums. Any read quorum and any write quorum share a storage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Quorums {
    read: usize,
    write: usize,
}

/// Why these are no sizes of quorums.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum QuorumsError {
    /// A read could miss a write: both quorums together must have more members than there are storages.
    #[error(
        "a read could miss what was written: on {storage_count} storages a read and a write quorum need {} storages together",
        .storage_count + 1
    )]
    Apart {
        /// How many storages there are.
        storage_count: usize,
    },
    /// One of them is 0, or more than there are storages.
    #[error("a quorum has 1 to {storage_count} storages here")]
    Size {
        /// How many storages there are.
        storage_count: usize,
    },
}

impl Quorums {
    /// Majorities for both.
    #[must_use]
    pub const fn majorities(storage_count: usize) -> Self {
        Self { read: majority(storage_count), write: majority(storage_count) }
    }

    /// Quorums of these sizes. Small read quorums make reads cheap and let writes wait for more storages, and the other way round.
    ///
    /// # Errors
    /// When a size is impossible, or a read could miss a write.
    pub const fn new(read: usize, write: usize, storage_count: usize) -> Result<Self, QuorumsError> {
        let quorums = Self::sized(read, write);
        match quorums.check(storage_count) {
            Ok(()) => Ok(quorums),
            Err(error) => Err(error),
        }
    }

    /// Quorums of these sizes. The caller must [check](Self::check) them once it knows the number of storages.
    pub(super) const fn sized(read: usize, write: usize) -> Self {
        Self { read, write }
    }

    /// Checks that these are quorums among so many storages.
    ///
    /// # Errors
    /// When a size is impossible, or a read could miss a write.
    pub const fn check(self, storage_count: usize) -> Result<(), QuorumsError> {
        let Self { read, write } = self;
        if read == 0 || write == 0 || read > storage_count || write > storage_count {
            return Err(QuorumsError::Size { storage_count });
        }
        if read + write <= storage_count { Err(QuorumsError::Apart { storage_count }) } else { Ok(()) }
    }

    /// Quorums without any check, to prove that tests notice it.
    #[must_use]
    pub const fn unchecked(read: usize, write: usize) -> Self {
        Self { read, write }
    }

    /// How many storages a read asks.
    #[must_use]
    pub const fn read(self) -> usize {
        self.read
    }

    /// How many storages must hold a write.
    #[must_use]
    pub const fn write(self) -> usize {
        self.write
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorums_that_meet_are_quorums() {
        assert_eq!(Quorums::new(2, 2, 3), Ok(Quorums::majorities(3)));
        assert!(Quorums::new(1, 3, 3).is_ok() && Quorums::new(3, 1, 3).is_ok());
        assert_eq!(Quorums::new(1, 2, 3), Err(QuorumsError::Apart { storage_count: 3 }));
        assert_eq!(Quorums::new(0, 3, 3), Err(QuorumsError::Size { storage_count: 3 }));
        assert_eq!(Quorums::new(1, 4, 3), Err(QuorumsError::Size { storage_count: 3 }));
    }
}
