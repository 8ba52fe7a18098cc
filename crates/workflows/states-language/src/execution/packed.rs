//! The items and results of a wide fork, as a few texts that can be [parts](super::parts). Taking an item or adding a result then
//! costs the same however many there are.
//!
//! The items are the lines of one text, and an offset says which is next. The results are a log of lines `INDEX RESULT`, in which the
//! last line of an index counts. The log is a list of texts. A text is merged into the one before it when it has become as long, as
//! in a binary counter. So the record names few texts, and each result is written again only a few times.
//!
//! Source: Bentley and Saxe, "Decomposable searching problems I", 1980.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use serde::{Deserialize, Serialize};

use super::branch::{Fork, Text, is_default};
use super::parts::PART_BYTES_MIN;

/// A fork with no more children than this keeps plain lists.
const PLAIN_CHILDREN_MAX: u64 = 16;
/// A text of the log that is this long stays as it is.
const MERGED_BYTES_MAX: usize = 64 << 10;

/// The names are a stored format, from the third version on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Packed {
    /// These items come before those in [`Fork::items`].
    #[serde(skip_serializing_if = "is_default")]
    pub items: Text,
    /// Where the next item begins, and how many are left.
    offset: usize,
    left: usize,
    /// In place of [`Fork::results`]: how long that would be, and the log.
    started: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<Text>,
}

impl Fork {
    /// Moves the plain lists of a wide fork into texts.
    pub fn pack(&mut self) {
        if self.total <= PLAIN_CHILDREN_MAX && self.packed.is_none() {
            return;
        }
        let packed = self.packed.get_or_insert_default();
        if packed.left == 0 && !self.items.is_empty() {
            (packed.offset, packed.left) = (0, self.items.len());
            let lines: String = mem::take(&mut self.items).iter().map(|item| line(item)).collect();
            packed.items = lines.into();
        }
        packed.started += self.results.len();
        for (index, result) in mem::take(&mut self.results).into_iter().enumerate() {
            if let Some(result) = result {
                packed.log(index, &result);
            }
        }
    }

    /// How many items no child has got.
    pub fn items_left(&self) -> usize {
        self.items.len() + self.packed.as_ref().map_or(0, |packed| packed.left)
    }

    /// The items that no child has got.
    pub fn all_items(&self) -> impl Iterator<Item = &str> {
        let packed = self.packed.iter().flat_map(Packed::items_to_come);
        packed.chain(self.items.iter().map(|item| &**item))
    }

    pub fn next_item(&self) -> Option<Text> {
        match self.packed.as_ref().and_then(|packed| packed.next_item()) {
            Some(item) => Some(item.into()),
            None => self.items.front().cloned(),
        }
    }

    pub fn pop_item(&mut self) {
        let Some(packed) = self.packed.as_mut().filter(|packed| packed.left > 0) else {
            self.items.pop_front();
            return;
        };
        packed.offset += packed.next_item().map_or(0, str::len) + 1;
        packed.left -= 1;
        if packed.left == 0 {
            (packed.items, packed.offset) = (Text::default(), 0);
        }
    }

    /// How many children have a place among the results.
    pub fn started(&self) -> usize {
        self.packed.as_ref().map_or(self.results.len(), |packed| packed.started)
    }

    pub fn add_child(&mut self) {
        match &mut self.packed {
            Some(packed) => packed.started += 1,
            None => self.results.push(None),
        }
    }

    pub fn set_result(&mut self, index: usize, result: Text) {
        self.result_bytes += result.len() + 1;
        match &mut self.packed {
            Some(packed) => packed.log(index, &result),
            None => self.result_bytes -= self.results[index].replace(result).map_or(0, |earlier| earlier.len() + 1),
        }
    }

    /// Whether the results have more bytes than this. Until then, [`Fork::result_bytes`] may include results that a redrive has replaced.
    pub fn results_exceed(&mut self, bytes_max: usize) -> bool {
        if self.result_bytes > bytes_max {
            self.result_bytes = self.all_results().into_iter().flatten().map(|result| result.len() + 1).sum();
        }
        self.result_bytes > bytes_max
    }

    /// One for each child that was started.
    pub fn all_results(&self) -> Vec<Option<&str>> {
        let Some(packed) = &self.packed else { return self.results.iter().map(Option::as_deref).collect() };
        let mut results = alloc::vec![None; packed.started];
        for entry in packed.results.iter().flat_map(|text| text.split_terminator('\n')) {
            let (index, result) = entry.split_once(' ').expect("each line of the log has an index");
            results[index.parse::<usize>().expect("an index is a number")] = Some(result);
        }
        results
    }
}

impl Packed {
    fn items_to_come(&self) -> impl Iterator<Item = &str> {
        self.items[self.offset..].split_terminator('\n')
    }

    fn next_item(&self) -> Option<&str> {
        self.items_to_come().next()
    }

    fn log(&mut self, index: usize, result: &str) {
        let mut last = format!("{index} {}", line(result));
        while let Some(before) = self.results.pop_if(|before| merges(before.len(), last.len())) {
            last.insert_str(0, &before);
        }
        self.results.push(last.into());
    }
}

/// Whether a text of the log takes in the one after it.
fn merges(before_bytes: usize, after_bytes: usize) -> bool {
    before_bytes < PART_BYTES_MIN || before_bytes < MERGED_BYTES_MAX && before_bytes.ilog2() <= after_bytes.ilog2()
}

/// In JSON, a line break can only be white space.
fn line(json: &str) -> String {
    json.replace('\n', " ") + "\n"
}
