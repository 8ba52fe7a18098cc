//! Why this node did not carry out a request with its own stores.
//!
//! "Ask another member" is no error of the request, so it has a variant of its own. Only where no other member is left to ask does it become
//! [`Error::NoLeader`], which is also how nodes tell it to each other.

use quorate_kv::Refused;
use quorate_node::keyspace::Refusal;
use quorate_node::mounts::RoutingError;

use crate::error::Error;

/// Why this node did not carry out a request itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declined {
    /// The keyspace does not serve at this node at present. Another member may get the request.
    NotHere,
    /// The client gets this error, and no other member is asked.
    Refused(Error),
}

impl From<Declined> for Error {
    fn from(declined: Declined) -> Self {
        match declined {
            Declined::NotHere => Self::NoLeader,
            Declined::Refused(error) => error,
        }
    }
}

impl From<Error> for Declined {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<Refused> for Declined {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused.into())
    }
}

impl From<Refusal> for Declined {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Behind | Refusal::NotMember => Self::NotHere,
            refusal => Self::Refused(refusal.into()),
        }
    }
}

impl From<RoutingError> for Declined {
    fn from(why: RoutingError) -> Self {
        match why {
            RoutingError::Unknown => Self::NotHere,
            why => Self::Refused(why.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_did_nothing_here_goes_to_another_member_and_clients_see_the_same_errors() {
        for (refusal, is_forwarded) in
            [(Refusal::Behind, true), (Refusal::NotMember, true), (Refusal::Unknown, false), (Refusal::Busy, false)]
        {
            assert_eq!(Declined::from(refusal) == Declined::NotHere, is_forwarded, "{refusal:?}");
            assert_eq!(Error::from(Declined::from(refusal)), Error::from(refusal));
        }
        assert_eq!(Declined::from(RoutingError::Unknown), Declined::NotHere);
        assert_eq!(Declined::from(Error::NoLeader), Declined::Refused(Error::NoLeader));
    }
}
