//! What a DNS query asks (RFC 1035, section 4.1, and RFC 6891).
//!
//! A query has one question and at most an OPT record, so this reads only that, in one pass and without following compression pointers.
//!
//! Rejected: `simple_dns::Packet::parse`. It decodes every record and name that a stranger sends.

use bytes::Buf as _;

const RESPONSE_FLAG: u16 = 0x8000;
const OPCODE_MASK: u16 = 0x7800;
const OPT_TYPE: u16 = 41;
const LABEL_BYTES_MAX: u8 = 63;
const NAME_BYTES_MAX: usize = 255;
const POINTER: u8 = 0xc0;

/// The beginning of a message that deserves an answer.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) id: u16,
    pub(super) flags: u16,
}

pub(super) struct Query<'a> {
    pub(super) labels: Vec<&'a [u8]>,
    pub(super) kind: u16,
    pub(super) class: u16,
    pub(super) edns: Option<Edns>,
}

#[derive(Clone, Copy)]
pub(super) struct Edns {
    pub(super) udp_bytes_max: u16,
    pub(super) version: u8,
}

impl Head {
    /// `None` for a message that gets no answer. Answering an answer could keep two servers talking for ever.
    pub(super) fn parse(message: &[u8]) -> Option<Self> {
        let mut head = message.get(..12)?;
        let (id, flags) = (head.get_u16(), head.get_u16());
        (flags & RESPONSE_FLAG == 0).then_some(Self { id, flags })
    }

    pub(super) fn is_standard_query(self) -> bool {
        self.flags & OPCODE_MASK == 0
    }

    /// A bare header with an error, which is never longer than what it answers.
    pub(super) fn refusal(self, code: u16) -> Vec<u8> {
        let flags = RESPONSE_FLAG | self.flags & OPCODE_MASK | code;
        [self.id, flags, 0, 0, 0, 0].into_iter().flat_map(u16::to_be_bytes).collect()
    }
}

impl<'a> Query<'a> {
    /// `None` if the message is malformed.
    pub(super) fn parse(message: &'a [u8]) -> Option<Self> {
        let mut rest = message.get(4..)?;
        let mut count = || rest.try_get_u16().ok().map(usize::from);
        let (1, records) = (count()?, count()? + count()? + count()?) else { return None };
        let (labels, Ending::Root) = name(&mut rest)? else { return None };
        let (kind, class, mut edns) = (rest.try_get_u16().ok()?, rest.try_get_u16().ok()?, None);
        for _ in 0..records {
            let (owner, ending) = name(&mut rest)?;
            let mut fixed = rest.split_off(..10)?;
            let (kind, udp_bytes_max, _code, version) =
                (fixed.get_u16(), fixed.get_u16(), fixed.get_u8(), fixed.get_u8());
            let (_flags, len) = (fixed.get_u16(), fixed.get_u16());
            rest.split_off(..usize::from(len))?;
            let is_root = owner.is_empty() && matches!(ending, Ending::Root);
            if kind == OPT_TYPE && (edns.replace(Edns { udp_bytes_max, version }).is_some() || !is_root) {
                return None; // RFC 6891, section 6.1.1
            }
        }
        Some(Self { labels, kind, class, edns })
    }
}

enum Ending {
    Root,
    Pointer,
}

fn name<'a>(rest: &mut &'a [u8]) -> Option<(Vec<&'a [u8]>, Ending)> {
    let (mut labels, before) = (Vec::new(), rest.len());
    while before - rest.len() < NAME_BYTES_MAX {
        match rest.try_get_u8().ok()? {
            0 => return Some((labels, Ending::Root)),
            len @ ..=LABEL_BYTES_MAX => labels.push(rest.split_off(..usize::from(len))?),
            POINTER.. => return rest.try_get_u8().ok().map(|_| (labels, Ending::Pointer)),
            _ => return None,
        }
    }
    None
}
