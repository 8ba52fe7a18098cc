//! Messages as bytes, for the simulated network. The client library sends HTTP requests instead.

use quorate_model::{DecodeError, Instant, Reader, Wire, Writer};

use super::{Loss, Message};

impl Wire for Message {
    fn encode(&self, out: &mut Writer) {
        let (tag, fields): (u8, &[u64]) = match self {
            Self::Lock => (0, &[]),
            Self::Unlock => (1, &[]),
            Self::Granted { fence } => (2, &[*fence]),
            Self::Unlocked => (3, &[]),
            Self::Lost(Loss::Unreachable) => (4, &[]),
            Self::Lost(Loss::Taken) => (5, &[]),
            Self::Claim { claim, asked } => (6, &[*claim, asked.0]),
            Self::Renew { claim, fence, asked } => (7, &[*claim, *fence, asked.0]),
            Self::Release { claim } => (8, &[*claim]),
            Self::Held { claim, fence, asked } => (9, &[*claim, *fence, asked.0]),
            Self::Gone { claim } => (10, &[*claim]),
        };
        out.push(tag);
        fields.iter().for_each(|field| field.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let tag = input.byte()?;
        let mut field = || u64::decode(input);
        Ok(match tag {
            0 => Self::Lock,
            1 => Self::Unlock,
            2 => Self::Granted { fence: field()? },
            3 => Self::Unlocked,
            4 => Self::Lost(Loss::Unreachable),
            5 => Self::Lost(Loss::Taken),
            6 => Self::Claim { claim: field()?, asked: Instant(field()?) },
            7 => Self::Renew { claim: field()?, fence: field()?, asked: Instant(field()?) },
            8 => Self::Release { claim: field()? },
            9 => Self::Held { claim: field()?, fence: field()?, asked: Instant(field()?) },
            10 => Self::Gone { claim: field()? },
            tag => return Err(DecodeError::Unknown { what: "message about a lock", value: tag.into() }),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::codec::assert_bytes;

    use super::*;

    #[test]
    fn a_message_is_its_tag_and_its_numbers() {
        let (claim, fence, asked) = (300, 7, Instant(1_000));
        assert_bytes(&Message::Lock, "00");
        assert_bytes(&Message::Unlock, "01");
        assert_bytes(&Message::Granted { fence }, "0207");
        assert_bytes(&Message::Unlocked, "03");
        assert_bytes(&Message::Lost(Loss::Unreachable), "04");
        assert_bytes(&Message::Lost(Loss::Taken), "05");
        assert_bytes(&Message::Claim { claim, asked }, "06ac02e807");
        assert_bytes(&Message::Renew { claim, fence, asked }, "07ac0207e807");
        assert_bytes(&Message::Release { claim }, "08ac02");
        assert_bytes(&Message::Held { claim, fence, asked }, "09ac0207e807");
        assert_bytes(&Message::Gone { claim }, "0aac02");
    }
}
