//! How this node started with its log of a keyspace. This is recorded in the folder of the log: a node that loses the log also loses the
//! record, and so cannot take itself for new.

use std::path::Path;
use std::{fs, io};

use quorate_model::NodeId;

use crate::folder::replace_file;

const NAME: &str = "begun";
/// The name of the file that lists the members of a log by consensus at the time when this node started with the log.
const VOTERS: &str = "voters";
/// Written after the number by a node that had lost an earlier log.
const ANEW: &str = "anew";

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogStart {
    /// A random number that identifies this log: no other log of the node has it.
    pub name: u64,
    /// Whether the node had started before, with a log that it lost.
    pub is_after_loss: bool,
}

impl LogStart {
    /// Reads the record. If there is none, draws a number and writes it to disk before any other node can learn it.
    pub fn read_or_draw(folder: &Path) -> io::Result<Self> {
        let text = read_or_write(folder, NAME, &rand::random::<u64>().to_string())?;
        Self::parse(&text).ok_or_else(|| damaged(NAME))
    }

    /// Whether the folder has a record, and that says that an earlier log was lost.
    pub fn follows_loss(folder: &Path) -> io::Result<bool> {
        Ok(folder.join(NAME).try_exists()? && Self::read_or_draw(folder)?.is_after_loss)
    }

    /// Records that the node had started before, with a log that it lost.
    pub fn after_a_loss(self, folder: &Path) -> io::Result<Self> {
        Self { is_after_loss: true, ..self }.write(folder)
    }

    /// Records that the node has everything again that it had lost.
    pub fn filled(self, folder: &Path) -> io::Result<()> {
        Self { is_after_loss: false, ..self }.write(folder).map(drop)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let name = words.next()?.parse().ok()?;
        match words.next() {
            None => Some(Self { name, is_after_loss: false }),
            Some(ANEW) => Some(Self { name, is_after_loss: true }),
            Some(_) => None,
        }
    }

    fn write(self, folder: &Path) -> io::Result<Self> {
        replace_file(folder, NAME, format!("{}{}\n", self.name, if self.is_after_loss { " anew" } else { "" }))?;
        Ok(self)
    }
}

/// The members with which a log by consensus starts on this node: those that its folder lists. If there is no list, writes `now` and
/// returns it. Later members are in the log itself. They must not be taken for the members that decided the earlier entries.
pub fn first_voters(folder: &Path, now: Vec<NodeId>) -> io::Result<Vec<NodeId>> {
    let now: Vec<_> = now.iter().map(|node| node.0.to_string()).collect();
    let text = read_or_write(folder, VOTERS, &now.join(" "))?;
    let nodes = text.split_whitespace().map(|node| node.parse().map(NodeId));
    nodes.collect::<Result<_, _>>().map_err(|_| damaged(VOTERS))
}

/// The text of a file. If there is no such file, it is written with the line `first`.
fn read_or_write(folder: &Path, name: &str, first: &str) -> io::Result<String> {
    match fs::read_to_string(folder.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            replace_file(folder, name, format!("{first}\n"))?;
            Ok(first.to_owned())
        }
        read => read,
    }
}

fn damaged(name: &str) -> io::Error {
    io::Error::other(format!("the file {name} is damaged: put back a copy of the folder"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_found_again_and_damage_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let drawn = LogStart::read_or_draw(folder.path()).expect("drawn");
        assert_eq!(LogStart::read_or_draw(folder.path()).expect("read"), drawn);
        let after_loss = drawn.after_a_loss(folder.path()).expect("noted");
        assert_eq!(LogStart::read_or_draw(folder.path()).expect("read"), after_loss);
        assert_eq!((after_loss.name, after_loss.is_after_loss), (drawn.name, true));
        let nodes = vec![NodeId(3), NodeId(1)];
        assert_eq!(first_voters(folder.path(), nodes.clone()).expect("noted"), nodes);
        assert_eq!(first_voters(folder.path(), vec![NodeId(2)]).expect("read"), nodes, "later ones are in the log");
        for damaged in ["", "x", "1 x"] {
            fs::write(folder.path().join(NAME), damaged).expect("written");
            assert!(LogStart::read_or_draw(folder.path()).is_err(), "{damaged:?}");
        }
    }
}
