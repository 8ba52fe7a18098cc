//! What can be known of the paths that a pattern matches, without a request.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::{Extractor, Literal, Seq};
use regex_syntax::hir::{Look, LookSet};

/// How the matches of a pattern with `^` begin.
pub(super) struct Beginnings {
    texts: Seq,
    /// Whether the pattern asks for more than texts, such as the end of the path.
    has_conditions: bool,
}

impl Beginnings {
    /// `None` for a pattern that may match in the middle of a path.
    pub fn of(pattern: &str) -> Option<Self> {
        let pattern = ParserBuilder::new().unicode(false).utf8(false).build().parse(pattern).ok()?;
        let properties = pattern.properties();
        let has_conditions = properties.look_set() != LookSet::singleton(Look::Start);
        let is_anchored = properties.look_set_prefix().contains(Look::Start);
        is_anchored.then(|| Self { texts: Extractor::new().extract(&pattern), has_conditions })
    }

    /// The text with which every match begins.
    pub fn common(&self) -> Option<&str> {
        str::from_utf8(self.texts.longest_common_prefix()?).ok()
    }

    /// The whole segments with which every match begins.
    pub fn path(&self) -> Option<&str> {
        let (segments, _) = self.common()?.rsplit_once('/')?;
        Some(segments)
    }

    /// Whether the pattern matches everything that begins with `path`.
    pub fn cover(&self, path: &str) -> bool {
        let covers = |text: &Literal| text.is_exact() && path.as_bytes().starts_with(text.as_bytes());
        !self.has_conditions && self.texts.literals().is_some_and(|texts| texts.iter().any(covers))
    }

    /// Whether no match begins as a path does.
    pub fn lack_slash(&self) -> bool {
        let lacks = |text: &Literal| !matches!(text.as_bytes(), [] | [b'/' | b'*', ..]);
        self.texts.literals().is_some_and(|texts| texts.iter().all(lacks))
    }
}
