//! Encodes streamed range answers for etcd's API, page by page: as one gRPC message, or as one JSON object.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_kv::KeyValue;

use super::convert;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Error, Pages, StreamedRange};

/// The protobuf field that has the keys.
const KVS_TAG: u32 = 2;

/// The encoding of a streamed answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A gRPC message, with its frame.
    Grpc,
    /// A JSON object, as from etcd's JSON gateway.
    Json,
}

/// A streamed answer and its encoder.
pub struct StreamedAnswer {
    /// Its keys.
    pub pages: Pages,
    /// Its encoding.
    pub form: Form,
    head: pb::RangeResponse,
    end: pb::RangeResponse,
    kvs_bytes: usize,
    /// Whether the next key is the first one.
    is_first: bool,
}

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
        let answer =
            StreamedAnswer { pages, form, head, end, kvs_bytes: outline.message_bytes as usize, is_first: true };
        if form == Form::Grpc && u32::try_from(answer.message_bytes()).is_err() {
            return Err(Error::AnswerTooLarge);
        }
        Ok(Self(Arc::new(Mutex::new(Some(answer)))))
    }

    /// Takes the answer; `None` the second time.
    #[must_use]
    pub fn take(&self) -> Option<StreamedAnswer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl StreamedAnswer {
    fn message_bytes(&self) -> usize {
        self.head.encoded_len() + self.kvs_bytes + self.end.encoded_len()
    }

    /// Encodes everything before the first key.
    #[must_use]
    pub fn head(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self.form {
            Form::Grpc => {
                out.put_u8(0); // not compressed
                out.put_u32(u32::try_from(self.message_bytes()).expect("that was looked at when it was made"));
                self.head.encode(&mut out).expect("it grows");
            }
            Form::Json => {
                let head = json(&self.head);
                out.put_slice(head.strip_suffix(b"}").expect("an object ends so"));
                out.put_slice(b",\"kvs\":[");
            }
        }
        out.freeze()
    }

    /// Encodes a page of keys.
    pub fn page(&mut self, kvs: Vec<KeyValue>) -> Bytes {
        let mut out = BytesMut::new();
        for kv in kvs {
            let kv = convert::key_value(kv);
            match self.form {
                Form::Grpc => prost::encoding::message::encode(KVS_TAG, &kv, &mut out),
                Form::Json => {
                    if !self.is_first {
                        out.put_u8(b',');
                    }
                    out.put_slice(&json(&kv));
                }
            }
            self.is_first = false;
        }
        out.freeze()
    }

    /// Encodes everything after the last key.
    #[must_use]
    pub fn end(&self) -> Bytes {
        match self.form {
            Form::Grpc => self.end.encode_to_vec().into(),
            Form::Json => {
                [&b"],"[..], json(&self.end).strip_prefix(b"{").expect("an object begins so")].concat().into()
            }
        }
    }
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
