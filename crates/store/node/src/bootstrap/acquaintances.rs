//! The nodes that this node has met, with the founding of each: a small file in the data folder.
//!
//! A node that has an empty folder and says that it founds the cluster is new only if no other node has met it. Otherwise its folder was
//! lost, and it must not start as if it had promised nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use quorate_model::NodeId;
use quorate_runtime::net::{self, Founding};

use crate::folder;

/// The name of the file. It has a line for each node, with the number of the node and the number of its founding.
const MET: &str = "met";
/// The number for a node that did not name its founding.
const UNKNOWN_FOUNDING: u64 = 0;

/// See the module.
#[derive(Clone, Debug)]
pub struct Acquaintances {
    data: PathBuf,
    /// The number of each node's founding.
    met: Arc<Mutex<BTreeMap<u32, u64>>>,
    /// Held while the file is written. `met` must be free meanwhile, or the next link would wait for the disk.
    writing: Arc<Mutex<()>>,
}

impl Acquaintances {
    /// Reads the file in the folder `data`.
    #[must_use]
    pub fn read(data: &Path) -> Self {
        // Without a file, the node has met no other node.
        let text = fs::read_to_string(data.join(MET)).unwrap_or_default();
        let node = |line: &str| {
            let (node, founding) = line.split_once(' ')?;
            Some((node.parse().ok()?, founding.parse().ok()?))
        };
        let met = Arc::new(Mutex::new(text.lines().filter_map(node).collect()));
        Self { data: data.to_owned(), met, writing: Arc::default() }
    }

    /// Writes the file, on a separate thread: the calling thread also renews leases, and must not wait.
    fn write_soon(&self) {
        let Self { data, met, writing } = self.clone();
        std::thread::spawn(move || {
            let _writing = writing.lock().unwrap_or_else(PoisonError::into_inner);
            let met = met.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if let Err(error) = write(&data, &met) {
                // The next change writes the file again.
                tracing::warn!("cannot write {}: {error}", data.join(MET).display());
            }
        });
    }
}

impl net::KnownNodes for Acquaintances {
    fn admit(&self, node: NodeId, founding: Option<&Founding>) -> bool {
        let mut met = self.met.lock().unwrap_or_else(PoisonError::into_inner);
        let known = met.get(&node.0).copied();
        let Some(Founding { number, is_first_epoch, .. }) = founding else {
            if known.is_none() {
                met.insert(node.0, UNKNOWN_FOUNDING);
                self.write_soon();
            }
            return true;
        };
        let differs = |known: u64| known != *number && (known != UNKNOWN_FOUNDING || *is_first_epoch);
        if known.is_some_and(differs) || *number == UNKNOWN_FOUNDING {
            return known.is_none(); // a node without a folder only asks whether it is new, and is not recorded
        }
        if known != Some(*number) {
            met.insert(node.0, *number);
            self.write_soon();
        }
        true
    }
}

fn write(data: &Path, met: &BTreeMap<u32, u64>) -> io::Result<()> {
    let lines = met.iter().map(|(node, founding)| format!("{node} {founding}\n"));
    folder::replace_file(data, MET, lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use quorate_runtime::net::KnownNodes as _;

    use super::*;

    fn founding(number: u64, is_first_epoch: bool) -> Founding {
        Founding { members: String::new(), number, is_first_epoch }
    }

    #[test]
    fn a_node_is_new_only_once() {
        let folder = tempfile::tempdir().expect("a folder");
        let met = Acquaintances::read(folder.path());
        let meets = |node, founding: Option<Founding>| met.admit(NodeId(node), founding.as_ref());
        assert!(meets(1, Some(founding(0, true))), "no node has met it");
        assert!(meets(1, Some(founding(7, true))) && meets(1, Some(founding(7, true))), "it connects more than once");
        assert!(!meets(1, Some(founding(0, true))) && !meets(1, Some(founding(8, true))), "with another folder");
        assert!(!meets(1, Some(founding(8, false))), "nor later");
        assert!(meets(1, None) && meets(1, Some(founding(7, false))), "an earlier release says nothing");
        // An earlier release does not name its founding, so only the node's existence is known.
        assert!(meets(2, None) && !meets(2, Some(founding(9, true))) && meets(2, Some(founding(9, false))));
    }

    #[test]
    fn a_node_that_was_met_is_known_after_a_restart() {
        let folder = tempfile::tempdir().expect("a folder");
        write(folder.path(), &[(1, 7), (2, UNKNOWN_FOUNDING)].into()).expect("written");
        let met = Acquaintances::read(folder.path());
        assert!(!met.admit(NodeId(1), Some(&founding(8, true))) && met.admit(NodeId(3), Some(&founding(8, true))));
    }
}
