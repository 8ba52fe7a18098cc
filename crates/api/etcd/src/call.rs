//! What a handler knows of its call besides the message: who sent it, and the options in gRPC's metadata.

use bytes::Bytes;
use quorate_etcd_messages::etcdserverpb::ResponseHeader;
use quorate_etcd_messages::metadata::{HAS_LEADER, OPERATION_ID};
use quorate_etcd_messages::rpc::Rpc;
use quorate_frontend::auth::{Action, Caller};
use quorate_frontend::{Call, Error, Frontend, MemoryPermit, Pending};
use quorate_kv::Revision;
use quorate_kv::once::check_id;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::convert;
use crate::errors::OrStatus;
use crate::streamed_answer::Form;

/// The longest request that is decoded before its login is checked.
const SHORT_BYTES_MAX: usize = 4 << 10;

/// A node of 0.2.0 below feature level 2 forwards requests to the port for clients, with this metadata. To serve such a request as a
/// client's would be wrong: it may be meant for one shard only, or may have been done already.
const FORWARDED_FOR: &str = "quorate-passed-on";

/// What a handler returns.
pub(crate) type Answer<T> = Result<T, Status>;

/// An extension of a response: encoding the response takes long, so another thread should do it.
#[derive(Clone, Copy, Debug)]
pub struct SlowToEncode;

/// One call of a client, without its messages.
pub struct CallContext {
    pub(crate) frontend: Frontend,
    pub(crate) caller: Caller,
    pub(crate) metadata: MetadataMap,
    pub(crate) streamed_form: Option<Form>,
    /// The metadata and the extensions that the answer gets.
    pub(crate) response: Response<()>,
}

impl CallContext {
    /// A call whose client accepts a streamed range in `streamed_form`, if there is one.
    #[must_use]
    pub fn new(frontend: Frontend, caller: Caller, metadata: MetadataMap, streamed_form: Option<Form>) -> Self {
        Self { frontend, caller, metadata, streamed_form, response: Response::new(()) }
    }

    /// Takes a request of gRPC apart.
    pub(crate) fn of_grpc<M>(frontend: Frontend, request: Request<M>) -> (Self, M) {
        let (metadata, extensions, message) = request.into_parts();
        // The gateway passes on the caller whom it has counted.
        let caller = extensions.get().cloned().unwrap_or_else(|| Caller::of(metadata.as_ref(), extensions.get()));
        (Self::new(frontend, caller, metadata, Some(Form::Grpc)), message)
    }

    /// Refuses a long request that has no user, before it is decoded. A short one is decoded first, as etcd orders its errors.
    pub(crate) fn check_login(&self, rpc: Rpc, request: &[u8]) -> Option<Pending<'_, ()>> {
        if request.len() <= SHORT_BYTES_MAX || rpc == Rpc::Authenticate || self.frontend.auth.is_off() {
            return None;
        }
        let call = Call { caller: self.caller.clone(), ..Call::default() };
        Some(Box::pin(async move { self.frontend.gate.authorize(&call, Action::Use).await.map(drop) }))
    }

    /// The caller and the options, for a request whose permissions the frontend checks.
    ///
    /// # Errors
    /// When the operation id is empty or too long, or another node has forwarded the request to this port.
    pub(crate) fn call(&self) -> Answer<Call> {
        if self.metadata.contains_key(FORWARDED_FOR) {
            return Err(Error::NodesOnly).or_status();
        }
        let mut call = Call { caller: self.caller.clone(), ..Call::default() };
        call.requires_leader = self.metadata.get(HAS_LEADER).is_some_and(|wanted| wanted.as_bytes() == b"true");
        if let Some(id) = self.metadata.get(OPERATION_ID) {
            check_id(id.as_bytes()).or_status()?;
            call.operation_id = Some(Bytes::copy_from_slice(id.as_bytes()));
        }
        Ok(call)
    }

    /// The same for a call that the frontend does not route. It is refused if its client requires a leader, and there is none.
    pub(crate) fn call_under_leader(&self) -> Answer<Call> {
        let call = self.call()?;
        self.frontend.leader.check(&call).or_status()?;
        Ok(call)
    }

    /// The same for a stream that its client opens again when the node has restarted.
    pub(crate) async fn call_of_stream(&self) -> Answer<Call> {
        self.frontend.leader.wait_for_first(&self.call()?).await;
        self.call_under_leader()
    }

    /// The header of an answer at `revision`.
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(convert::header(&self.frontend, revision))
    }

    /// Lets the response hold the memory that is reserved for it, until the client has received it.
    pub(crate) fn hold(&mut self, permit: Option<MemoryPermit>, is_slow_to_encode: bool) {
        if let Some(permit) = permit {
            self.response.extensions_mut().insert(permit);
        }
        if is_slow_to_encode {
            self.response.extensions_mut().insert(SlowToEncode);
        }
    }
}
