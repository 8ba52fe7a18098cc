//! What an import says about the directives that it has not translated.

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

use serde::Serialize;

use crate::source::{Directive, Origin};
use crate::text::printable;

/// The longest reason. It may quote the user's text.
const WHY_LENGTH_MAX: usize = 240;
/// A directive that no reader knows is taken for a guard if its name has one of these.
const OF_GUARDS: &str = "auth access allow deny lua perl js_ secur limit valid verify waf block jwt oidc crl ban protect \
    rule reject sec captcha ssl_ocsp shib testcookie clear_input";

/// What became of a directive.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It may keep somebody out, and is not translated. The result does not load until a person has decided.
    Undecided,
    /// The proxy does not do what it asks for.
    NotSupported,
    /// The proxy does that anyway, or has no use for it.
    WithoutEffect,
}

/// A directive that is not translated, or only in part.
#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
pub struct Note {
    /// What became of it.
    pub verdict: Verdict,
    /// Its file.
    pub file: String,
    /// Its line, counted from 1.
    pub line: usize,
    /// Its first two words, or only its name if the second may be a secret.
    pub directive: String,
    /// The reason, or what to do instead. It may be empty.
    pub why: String,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.why.is_empty() { "" } else { ": " };
        write!(f, "{}:{}: {}{colon}{}", self.file, self.line, self.directive, self.why)
    }
}

/// The notes of an import, each once.
#[derive(Default)]
pub(crate) struct Notes {
    all: BTreeSet<(Verdict, Rc<Origin>, String)>,
    /// The undecided guards that no site has got yet.
    pub(crate) pending: BTreeSet<String>,
}

impl Notes {
    pub(crate) fn add(&mut self, verdict: Verdict, origin: &Rc<Origin>, why: &str) {
        let entry = (verdict, origin.clone(), why.chars().take(WHY_LENGTH_MAX).collect());
        if verdict == Verdict::Undecided {
            self.pending.insert(note(&entry).to_string());
        }
        self.all.insert(entry);
    }

    pub(crate) fn undecided(&mut self, directive: &Directive, why: &str) {
        self.add(Verdict::Undecided, &directive.take().origin, why);
    }

    pub(crate) fn unsupported(&mut self, directive: &Directive, why: &str) {
        self.add(Verdict::NotSupported, &directive.take().origin, why);
    }

    pub(crate) fn needless(&mut self, directive: &Directive, why: &str) {
        self.add(Verdict::WithoutEffect, &directive.take().origin, why);
    }

    /// Lists each directive that no reader has taken. `judge` knows the format.
    pub(crate) fn sweep(&mut self, directives: &[Directive], judge: fn(&Directive) -> (Verdict, &'static str)) {
        for directive in directives {
            if directive.is_taken.get() {
                self.sweep(&directive.block, judge);
                continue;
            }
            let (verdict, why) = judge(directive);
            self.add(verdict, &directive.origin, why);
            if verdict == Verdict::NotSupported {
                self.sweep(&directive.block, judge);
            }
        }
    }

    pub(crate) fn finish(&self) -> Vec<Note> {
        self.all.iter().map(note).collect()
    }
}

fn note((verdict, origin, why): &(Verdict, Rc<Origin>, String)) -> Note {
    let directive = printable(&origin.beginning);
    Note { verdict: *verdict, file: origin.file.clone(), line: origin.line, directive, why: printable(why) }
}

/// The verdict on a directive of which only the name is known.
pub(crate) fn by_name(name: &str) -> (Verdict, &'static str) {
    let name = name.to_ascii_lowercase();
    if OF_GUARDS.split_ascii_whitespace().any(|part| name.contains(part)) {
        (Verdict::Undecided, "it may keep somebody out")
    } else {
        (Verdict::NotSupported, "")
    }
}
