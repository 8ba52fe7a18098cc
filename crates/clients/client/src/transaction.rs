//! Transactions: several reads and writes at one revision, if all conditions hold.

use serde_json::{Value, json};

use crate::api::prefix_end;
use crate::client::{Client, read_answer};
use crate::entry::{Entry, base64, etcd_number};
use crate::error::Error;
use crate::http::Call;
use crate::lease::Lease;

impl Client {
    /// An empty transaction, to be filled and then sent with [`Transaction::commit`]. Its keys must be in one keyspace.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Comparison, Condition, Error, Operation};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let committed = client
    ///     .transaction()
    ///     .when(Condition::value("seats/7", Comparison::Equal, "free"))
    ///     .then(Operation::put("seats/7", "ada"))
    ///     .then(Operation::put("tickets/ada", "7"))
    ///     .otherwise(Operation::get("seats/7"))
    ///     .commit()
    ///     .await?;
    /// println!("booked: {}", committed.succeeded);
    /// # Ok(()) }
    /// ```
    pub fn transaction(&self) -> Transaction {
        Transaction { client: self.clone(), conditions: Vec::new(), then: Vec::new(), otherwise: Vec::new() }
    }
}

/// A transaction that has yet to be sent.
#[derive(Clone, Debug)]
#[must_use = "nothing is done before `commit`"]
pub struct Transaction {
    client: Client,
    conditions: Vec<Value>,
    then: Vec<Value>,
    otherwise: Vec<Value>,
}

impl Transaction {
    /// Adds a condition. All conditions must hold.
    pub fn when(mut self, condition: Condition) -> Self {
        self.conditions.push(condition.0);
        self
    }

    /// Adds an operation for the case that all conditions hold.
    pub fn then(mut self, operation: Operation) -> Self {
        self.then.push(operation.0);
        self
    }

    /// Adds an operation for the case that a condition does not hold.
    pub fn otherwise(mut self, operation: Operation) -> Self {
        self.otherwise.push(operation.0);
        self
    }

    /// Sends the transaction. It is done at most once.
    ///
    /// # Errors
    /// See [`Error`]. A condition that does not hold is no error.
    pub async fn commit(self) -> Result<Committed, Error> {
        let request = json!({ "compare": self.conditions, "success": self.then, "failure": self.otherwise });
        let answer = self.client.write(Call::etcd("kv/txn", &request)).await?;
        read_answer(&answer, |done| {
            Some(Committed {
                succeeded: done["succeeded"] == true,
                revision: etcd_number(&done["header"]["revision"])?,
                answers: done["responses"].as_array().into_iter().flatten().map(Done::read).collect::<Option<_>>()?,
            })
        })
    }
}

/// What a transaction has done.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Committed {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision of its writes, or at which it has read.
    pub revision: u64,
    /// One answer for each operation of `then` if it succeeded, and otherwise for each of `otherwise`.
    pub answers: Vec<Done>,
}

/// What one operation has done.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Done {
    /// It has read these keys.
    Found(Vec<Entry>),
    /// It has written its key.
    Put,
    /// It has deleted so many keys.
    Deleted(u64),
}

impl Done {
    fn read(answer: &Value) -> Option<Self> {
        if let Some(found) = answer.get("response_range") {
            return Entry::all_from_etcd(found).map(Self::Found);
        }
        if let Some(done) = answer.get("response_delete_range") {
            return etcd_number(&done["deleted"]).map(Self::Deleted);
        }
        answer.get("response_put").map(|_| Self::Put)
    }
}

/// How what is stored must relate to what a [`Condition`] names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// It is the same.
    Equal,
    /// It differs.
    NotEqual,
    /// What is stored is less.
    Less,
    /// What is stored is greater.
    Greater,
}

/// A condition on one key. All numbers of a key that does not exist are 0.
#[derive(Clone, Debug)]
pub struct Condition(Value);

impl Condition {
    /// Compares the value. This never holds for a key that does not exist.
    pub fn value(key: impl AsRef<[u8]>, comparison: Comparison, value: impl AsRef<[u8]>) -> Self {
        Self::new(key.as_ref(), comparison, "VALUE", "value", base64(value.as_ref()))
    }

    /// Compares [`Entry::revision`].
    pub fn revision(key: impl AsRef<[u8]>, comparison: Comparison, revision: u64) -> Self {
        Self::new(key.as_ref(), comparison, "MOD", "mod_revision", revision.to_string())
    }

    /// Compares [`Entry::created`].
    pub fn created(key: impl AsRef<[u8]>, comparison: Comparison, revision: u64) -> Self {
        Self::new(key.as_ref(), comparison, "CREATE", "create_revision", revision.to_string())
    }

    /// Compares [`Entry::version`].
    pub fn version(key: impl AsRef<[u8]>, comparison: Comparison, version: u64) -> Self {
        Self::new(key.as_ref(), comparison, "VERSION", "version", version.to_string())
    }

    fn new(key: &[u8], comparison: Comparison, target: &str, field: &str, operand: String) -> Self {
        let result = match comparison {
            Comparison::Equal => "EQUAL",
            Comparison::NotEqual => "NOT_EQUAL",
            Comparison::Less => "LESS",
            Comparison::Greater => "GREATER",
        };
        Self(json!({ "key": base64(key), "result": result, "target": target, field: operand }))
    }
}

/// A read or a write in a transaction.
#[derive(Clone, Debug)]
pub struct Operation(Value);

impl Operation {
    /// Reads a key.
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        Self(json!({ "request_range": { "key": base64(key.as_ref()) } }))
    }

    /// Reads the keys that begin with `prefix`.
    pub fn get_prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self(json!({ "request_range": prefix_range(prefix.as_ref()) }))
    }

    /// Writes a key.
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self(json!({ "request_put": { "key": base64(key.as_ref()), "value": base64(value.as_ref()) } }))
    }

    /// Writes a key that is deleted when the lease ends.
    pub fn put_with_lease(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: &Lease) -> Self {
        let mut put = Self::put(key, value);
        put.0["request_put"]["lease"] = lease.id().to_string().into();
        put
    }

    /// Deletes a key.
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        Self(json!({ "request_delete_range": { "key": base64(key.as_ref()) } }))
    }

    /// Deletes the keys that begin with `prefix`.
    pub fn delete_prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self(json!({ "request_delete_range": prefix_range(prefix.as_ref()) }))
    }
}

/// The keys with a prefix, as etcd's API names them.
pub(crate) fn prefix_range(prefix: &[u8]) -> Value {
    let first: &[u8] = if prefix.is_empty() { b"\0" } else { prefix };
    json!({ "key": base64(first), "range_end": base64(&prefix_end(prefix)) })
}
