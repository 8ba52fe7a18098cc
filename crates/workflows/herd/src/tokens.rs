//! Finds task tokens in a text. A token begins with the id of its execution, and only that of an unfinished one can be answered.

use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::Range;
use std::sync::Arc;

use crate::Error;
use crate::activities::PREFIX_DIGITS;
use crate::board::Board;
use crate::layout::Id;
use crate::records::Records;

/// With fewer digits of a token, too much of its proof is missing to guess the rest.
pub const TOKEN_DIGITS_MIN: usize = Id::DIGITS + Id::DIGITS / 2;
const IDS_AT_ONCE: usize = 256;

/// The secret part of a token in a text.
#[derive(Clone, Debug)]
pub struct FoundToken {
    /// Where it is.
    pub proof: Range<usize>,
    /// The state machine whose task it answers; `None` if the execution is gone.
    pub machine_arn: Option<String>,
}

/// Finds task tokens in texts.
pub struct Tokens {
    pub(crate) board: Arc<Board>,
    pub(crate) records: Arc<Records>,
}

impl Tokens {
    /// The tokens in each of these texts.
    ///
    /// # Errors
    /// When a text may have one, and this node does not know all unfinished executions.
    pub async fn find_tokens(&self, texts: &[&[u8]]) -> Result<Vec<Vec<FoundToken>>, Error> {
        let runs: Vec<Vec<Range<usize>>> = texts.iter().map(|text| hexadecimal_runs(text)).collect();
        if runs.iter().any(|runs| !runs.is_empty()) {
            self.records.catch_up().await?;
        }
        let (mut machines, mut all) = (BTreeMap::new(), Vec::new());
        for (text, runs) in texts.iter().zip(runs) {
            let mut found = Vec::new();
            for run in runs {
                for (at, id) in self.unfinished_in(text, &run).await {
                    if let Entry::Vacant(unknown) = machines.entry(id) {
                        let record = self.records.load_briefly(id).await?;
                        unknown.insert(record.map(|it| it.execution.describe_briefly().start.machine_arn));
                    }
                    let proof = at + Id::DIGITS..run.end.min(at + PREFIX_DIGITS);
                    found.push(FoundToken { proof, machine_arn: machines[&id].clone() });
                }
            }
            all.push(found);
        }
        Ok(all)
    }

    /// A long run is looked up in turns, so that steps go on meanwhile.
    async fn unfinished_in(&self, text: &[u8], run: &Range<usize>) -> Vec<(usize, Id)> {
        let (mut ids, mut found) = (ids_in(text, run), Vec::new());
        loop {
            let turn: Vec<_> = ids.by_ref().take(IDS_AT_ONCE).collect();
            let is_last = turn.len() < IDS_AT_ONCE;
            found.extend(self.board.unfinished_among(turn.into_iter()));
            if is_last {
                return found;
            }
            tokio::task::yield_now().await;
        }
    }
}

fn hexadecimal_runs(text: &[u8]) -> Vec<Range<usize>> {
    let (mut runs, mut at) = (Vec::new(), 0);
    for run in text.split(|byte| !byte.is_ascii_hexdigit()) {
        if run.len() >= TOKEN_DIGITS_MIN {
            runs.push(at..at + run.len());
        }
        at += run.len() + 1;
    }
    runs
}

/// Each id at which a token may begin. What stands before a token may look like digits, too.
fn ids_in(text: &[u8], run: &Range<usize>) -> impl Iterator<Item = (usize, Id)> {
    (run.start..=run.end - TOKEN_DIGITS_MIN)
        .filter_map(|at| Some((at, Id::parse(std::str::from_utf8(&text[at..at + Id::DIGITS]).ok()?)?)))
}
