//! Finds task tokens in a text. A token begins with the id of its execution, and only that of an unfinished one can be answered.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::Herd;
use crate::activities::PREFIX_DIGITS;
use crate::layout::Id;

/// With fewer digits of a token, too much of its proof is missing to guess the rest.
pub const TOKEN_DIGITS_MIN: usize = Id::DIGITS + Id::DIGITS / 2;

/// The secret part of a token in a text.
#[derive(Clone, Debug)]
pub struct FoundToken {
    /// Where it is.
    pub proof: Range<usize>,
    /// The state machine whose task it answers; `None` if this node cannot tell now.
    pub machine_arn: Option<String>,
}

impl Herd {
    /// The tokens in each of these texts.
    pub async fn find_tokens(&self, texts: &[&[u8]]) -> Vec<Vec<FoundToken>> {
        let runs: Vec<Vec<Range<usize>>> = texts.iter().map(|text| hexadecimal_runs(text)).collect();
        let is_current = runs.iter().all(Vec::is_empty) || self.catch_up().await.is_ok();
        let (mut machines, mut all) = (BTreeMap::new(), Vec::new());
        for (text, runs) in texts.iter().zip(runs) {
            let mut found = Vec::new();
            for run in runs {
                if !is_current {
                    found.push(FoundToken { proof: run, machine_arn: None });
                    continue;
                }
                for (at, id) in self.0.board.unfinished_among(ids_in(text, &run)) {
                    if !machines.contains_key(&id) {
                        let record = self.load_briefly(id).await.ok().flatten();
                        machines.insert(id, record.map(|it| it.execution.describe_briefly().start.machine_arn));
                    }
                    let proof = at + Id::DIGITS..run.end.min(at + PREFIX_DIGITS);
                    found.push(FoundToken { proof, machine_arn: machines[&id].clone() });
                }
            }
            all.push(found);
        }
        all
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
