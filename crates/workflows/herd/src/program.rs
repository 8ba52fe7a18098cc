//! A program is what an execution runs. A shard stores it once, under its hash, for as long as an execution needs it. So an update or a
//! deletion of a state machine does not touch its executions.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_states_language::definition::Definition;
use serde::{Deserialize, Serialize};

use crate::host::{Evaluator, offload};
use crate::layout::{self, Id};
use crate::store::{Shards, decode, encode};
use crate::{Error, Record, lock};

/// How many bytes of programs a node keeps parsed.
const CACHE_BYTES_MAX: usize = 8 << 20;

/// See the module.
#[derive(Debug, Serialize, Deserialize)]
pub struct Program {
    /// The definition, which is valid.
    pub definition: String,
    /// Whether it is an express workflow.
    pub is_express: bool,
    /// The user whose rights its tasks have.
    pub author: Option<String>,
    /// What the API wants to know of it later.
    pub about: String,
    #[serde(skip)]
    stored: Option<(Id, Bytes)>,
}

impl Program {
    /// Encodes and hashes a program.
    #[must_use]
    pub fn new(definition: String, is_express: bool, author: Option<String>, about: String) -> Arc<Self> {
        let program = Self { definition, is_express, author, about, stored: None };
        let bytes = encode(&program);
        program.stored_as(bytes)
    }

    fn stored_as(self, bytes: Bytes) -> Arc<Self> {
        Arc::new(Self { stored: Some((Id::of(&bytes), bytes)), ..self })
    }

    pub(crate) fn stored(&self) -> &(Id, Bytes) {
        self.stored.as_ref().expect("both ways to make a program set it")
    }
}

/// A program with its syntax tree.
pub(crate) struct Parsed {
    pub program: Arc<Program>,
    pub definition: Definition,
    pub uses_jsonata: bool,
}

#[derive(Default)]
pub(crate) struct Cache {
    parsed: HashMap<Id, Arc<Parsed>>,
    bytes: usize,
}

/// Reads and parses the programs of executions.
pub struct Programs {
    pub(crate) shards: Arc<Shards>,
    pub(crate) evaluator: Arc<Evaluator>,
    pub(crate) cache: Mutex<Cache>,
}

impl Programs {
    /// The program of an execution.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn of(&self, record: &Record) -> Result<Arc<Program>, Error> {
        Ok(Arc::clone(&self.parsed_for(record).await?.program))
    }

    /// Runs long work with the definition of an execution, on another thread.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn with_definition<T: Send + 'static>(
        &self,
        record: &Record,
        work: impl FnOnce(&Definition) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let parsed = self.parsed_for(record).await?;
        offload(move || work(&parsed.definition)).await
    }

    pub(crate) async fn parsed_for(&self, record: &Record) -> Result<Arc<Parsed>, Error> {
        if let Some(parsed) = self.cached(record.program) {
            return Ok(parsed);
        }
        let stored = self.shards.at(record.shard).get(&layout::program(record.program)).await?;
        let bytes = stored.ok_or_else(|| Error::Unavailable("the execution has just expired".to_owned()))?.value;
        self.parsed(decode::<Program>(&bytes)?.stored_as(bytes)).await
    }

    pub(crate) async fn parsed(&self, program: Arc<Program>) -> Result<Arc<Parsed>, Error> {
        let (id, len) = (program.stored().0, program.stored().1.len());
        if let Some(parsed) = self.cached(id) {
            return Ok(parsed);
        }
        let mut host = self.evaluator.host();
        host.trusts_syntax = true;
        let parse = move || match Definition::parse(&program.definition, program.is_express, &mut host) {
            Ok(definition) => Ok(Arc::new(Parsed { uses_jsonata: definition.uses_jsonata(), definition, program })),
            Err(diagnostics) => {
                let why: Vec<_> = diagnostics.iter().map(ToString::to_string).collect();
                Err(Error::Unavailable(format!(
                    "this node cannot run the definition ({}): ask an upgraded one",
                    why.join(", ")
                )))
            }
        };
        let parsed = offload(parse).await??;
        let mut cache = lock(&self.cache);
        if cache.bytes + len > CACHE_BYTES_MAX {
            *cache = Cache::default();
        }
        cache.bytes += len;
        cache.parsed.insert(id, Arc::clone(&parsed));
        Ok(parsed)
    }

    fn cached(&self, program: Id) -> Option<Arc<Parsed>> {
        lock(&self.cache).parsed.get(&program).cloned()
    }
}
