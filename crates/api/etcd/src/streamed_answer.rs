//! Encodes streamed range answers for etcd's API, page by page: as one gRPC message, or as one JSON object.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::Message;
use quorate_kv::KeyValue;

use super::convert;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Error, StreamedRange};

/// The protobuf field that has the keys.
const KVS_TAG: u32 = 2;
/// The first byte of a gRPC frame.
const NOT_COMPRESSED: u8 = 0;

/// The encoding of a streamed answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A gRPC message, with its frame.
    Grpc,
    /// A JSON object, as from etcd's JSON gateway.
    Json,
}

/// The parts of an encoded answer. After an error they must not be read on.
pub type StreamedAnswer = BoxStream<'static, Result<Bytes, Error>>;

/// An extension of a response: this streamed answer replaces the response. The HTTP server takes it out when it writes
/// the response.
#[derive(Clone)]
pub struct StreamedResponse(Arc<Mutex<Option<StreamedAnswer>>>);

impl StreamedResponse {
    /// Prepares a streamed answer with this header.
    ///
    /// # Errors
    /// [`Error::AnswerTooLarge`] if the answer is longer than gRPC supports.
    pub(super) fn new(header: pb::ResponseHeader, streamed_range: StreamedRange, form: Form) -> Result<Self, Error> {
        let StreamedRange { outline, pages } = streamed_range;
        let head = pb::RangeResponse { header: Some(header), ..Default::default() };
        let end = pb::RangeResponse { more: outline.more, count: convert::wire(outline.count), ..Default::default() };
        let (head, end) = match form {
            Form::Grpc => {
                let length = head.encoded_len() + outline.message_bytes as usize + end.encoded_len();
                let length = u32::try_from(length).map_err(|_| Error::AnswerTooLarge)?;
                ([&[NOT_COMPRESSED][..], &length.to_be_bytes(), &head.encode_to_vec()].concat(), end.encode_to_vec())
            }
            Form::Json => (
                [json(&head).strip_suffix(b"}").expect("an object ends so"), b",\"kvs\":["].concat(),
                [&b"],"[..], json(&end).strip_prefix(b"{").expect("an object begins so")].concat(),
            ),
        };
        let mut is_first = true;
        let pages = pages.map_ok(move |kvs| page(kvs, form, &mut is_first));
        let parts = stream::iter([Ok(head.into())]).chain(pages).chain(stream::iter([Ok(end.into())]));
        Ok(Self(Arc::new(Mutex::new(Some(parts.boxed())))))
    }

    /// Takes the answer; `None` the second time.
    #[must_use]
    pub fn take(&self) -> Option<StreamedAnswer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Encodes a page of keys. `is_first` says whether the next key is the first one of the answer.
fn page(kvs: Vec<KeyValue>, form: Form, is_first: &mut bool) -> Bytes {
    let mut out = BytesMut::new();
    for kv in kvs.into_iter().map(convert::key_value) {
        match form {
            Form::Grpc => prost::encoding::message::encode(KVS_TAG, &kv, &mut out),
            Form::Json => {
                if !std::mem::take(is_first) {
                    out.put_u8(b',');
                }
                out.put_slice(&json(&kv));
            }
        }
    }
    out.freeze()
}

fn json(part: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(part).expect("plain fields can be written")
}

#[cfg(test)]
mod tests {
    use quorate_kv::{LeaseId, Revision};

    use super::*;
    use quorate_frontend::message_bytes;

    #[test]
    fn the_length_that_is_said_is_the_length_that_is_written() {
        for length in [0, 1, 127, 128, 16_383, 16_384] {
            for number in [0, 1, 127, 128, u64::MAX / 2] {
                let kv = KeyValue {
                    key: vec![b'k'; length + 1].into(),
                    value: vec![b'v'; length].into(),
                    create_revision: Revision(number),
                    mod_revision: Revision(number + 1),
                    version: number,
                    lease: LeaseId(-(number as i64)),
                };
                let written = prost::encoding::message::encoded_len(KVS_TAG, &convert::key_value(kv.clone()));
                assert_eq!(message_bytes(&kv), written, "{length} {number}");
            }
        }
    }
}
