//! Hides task tokens from those who may see an execution but not run its state machine, since a token is all that an answer needs.
//!
//! A definition can copy a token anywhere: into parameters, variables, the input of a child, the cause of an error. So no member is singled
//! out. Every answer that only reads is searched as text, also within base64, and each token that may still be answered loses its proof.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use quorate_herd::{FoundToken, TOKEN_DIGITS_MIN};

use crate::{Answer, Api, Caller, Need, Right};

/// Takes the place of each hidden character. It is no hexadecimal digit, and base64 stays base64.
const MASK: u8 = b'x';

impl Api {
    /// The answer without the tokens that the caller may not use.
    pub(crate) async fn redact(&self, answer: String, caller: &dyn Caller) -> Answer {
        if caller.may(Need::Machine(Right::Run, None)).await {
            return Ok(answer);
        }
        let mut text = answer.into_bytes();
        let encoded = decoded_runs(&text);
        let texts: Vec<_> = std::iter::once(&text).chain(encoded.iter().map(|(_, it)| it)).map(Vec::as_slice).collect();
        let found = self.herd.tokens.find_tokens(&texts).await?;
        let mut verdicts = BTreeMap::new();
        let starts = std::iter::once(None).chain(encoded.iter().map(|(start, _)| Some(*start)));
        for (start, tokens) in starts.zip(found) {
            for FoundToken { proof, machine_arn } in tokens {
                if !verdicts.contains_key(&machine_arn) {
                    verdicts.insert(machine_arn.clone(), may_answer(caller, machine_arn.as_deref()).await);
                }
                if !verdicts[&machine_arn] {
                    text[start.map_or(proof.clone(), |start| encoding_of(&proof, start))].fill(MASK);
                }
            }
        }
        Ok(String::from_utf8(text).expect("only ASCII is replaced"))
    }
}

async fn may_answer(caller: &dyn Caller, machine_arn: Option<&str>) -> bool {
    // The machine of a map run's child has a label after its name.
    let name = machine_arn.and_then(|arn| arn.split_once(":stateMachine:")?.1.split(['/', ':']).next());
    name.is_some() && caller.may(Need::Machine(Right::Run, name)).await
}

/// What each long run of base64 means, and where it begins. What stands before it may look like base64, too, so each has four readings.
fn decoded_runs(text: &[u8]) -> Vec<(usize, Vec<u8>)> {
    let standard = |byte: &u8| match byte {
        b'-' => b'+',
        b'_' => b'/',
        other => *other,
    };
    let (mut all, mut at) = (Vec::new(), 0);
    for run in text.split(|byte| !byte.is_ascii_alphanumeric() && !b"+/-_".contains(byte)) {
        for shift in (0..4).filter(|_| run.len() >= TOKEN_DIGITS_MIN / 3 * 4) {
            let whole: Vec<u8> = run[shift..][..(run.len() - shift) / 4 * 4].iter().map(standard).collect();
            all.extend(BASE64_STANDARD_NO_PAD.decode(whole).ok().map(|decoded| (at + shift, decoded)));
        }
        at += run.len() + 1;
    }
    all
}

/// The characters that encode these bytes, of the base64 that begins at `start`.
fn encoding_of(bytes: &Range<usize>, start: usize) -> Range<usize> {
    start + bytes.start * 4 / 3..start + (bytes.end * 4).div_ceil(3)
}
