//! Estimates the memory that a gRPC request takes, without decoding it.
//!
//! The two bytes of an empty item become a struct of hundreds, so a limit on bytes bounds nothing.
//! Only the schema tells a nested message from a caller's own bytes, which may look like one.

use std::collections::BTreeMap;

use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// The most that one request may take. The costliest valid batch, 256 records of 8 KiB with a value
/// in every byte, and 8 MiB of contents, takes 305 MiB.
pub(super) const REQUEST_BYTES_MAX: usize = 320 << 20;
/// The copies of each byte: as received, as decoded, for forwarding, and in the operation.
pub(super) const BYTE_COPIES: usize = 4;
/// The largest item, in a list that has just doubled, and its copy for forwarding.
const ITEM_BYTES: usize = 2_048;
/// One parsed value in the JSON text of a record, or the smallest list of them.
const JSON_VALUE_BYTES: usize = 128;
/// The name of the fields whose text the node parses as JSON.
const JSON_FIELD: &str = "record";

/// The bytes are no encoding of the method's request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// The request messages of the methods that take exactly one.
pub(super) struct Schema {
    /// The name of each method's request, by the method's path.
    requests: BTreeMap<String, String>,
    /// The fields of each message, by its name and their numbers.
    messages: BTreeMap<String, BTreeMap<u32, FieldDescriptorProto>>,
}

impl Schema {
    pub(super) fn new() -> Self {
        let set = FileDescriptorSet::decode(candor_proto::FILE_DESCRIPTOR_SET)
            .expect("invariant: the generated descriptors are valid");
        let mut schema = Self {
            requests: BTreeMap::new(),
            messages: BTreeMap::new(),
        };

        for file in set.file {
            let package = file.package().to_owned();
            for service in &file.service {
                let unary = service
                    .method
                    .iter()
                    .filter(|method| !method.client_streaming());
                for method in unary {
                    let path = format!("/{package}.{}/{}", service.name(), method.name());
                    schema.requests.insert(path, method.input_type().to_owned());
                }
            }
            schema.add_messages(&format!(".{package}"), file.message_type);
        }
        schema
    }

    fn add_messages(&mut self, scope: &str, messages: Vec<DescriptorProto>) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add_messages(&name, message.nested_type);

            let numbered = |field: FieldDescriptorProto| (field.number().unsigned_abs(), field);
            let fields = message.field.into_iter().map(numbered).collect();
            self.messages.insert(name, fields);
        }
    }

    /// Returns the name of a method's request, or `None` if it takes a stream or does not exist.
    pub(super) fn request_of(&self, path: &str) -> Option<&str> {
        self.requests.get(path).map(String::as_str)
    }

    /// Returns what a message takes beyond the copies of its bytes, and stops counting above
    /// [`REQUEST_BYTES_MAX`]. No message contains itself, so the schema bounds the recursion.
    pub(super) fn cost(&self, name: &str, mut message: &[u8]) -> Result<usize, Malformed> {
        let fields = self.messages.get(name).ok_or(Malformed)?;
        let mut cost: usize = 0;
        while !message.is_empty() && cost <= REQUEST_BYTES_MAX {
            let (number, wire_type) = decode_key(&mut message).map_err(|_| Malformed)?;
            let bytes = if wire_type == WireType::LengthDelimited {
                take_delimited(&mut message).ok_or(Malformed)?
            } else {
                skip_field(wire_type, number, &mut message, DecodeContext::default())
                    .map_err(|_| Malformed)?;
                &[]
            };

            if let Some(field) = fields.get(&number) {
                cost = cost.saturating_add(self.field_cost(field, bytes)?);
            }
        }
        Ok(cost)
    }

    fn field_cost(&self, field: &FieldDescriptorProto, bytes: &[u8]) -> Result<usize, Malformed> {
        let inner = match field.r#type() {
            Type::Message => self.cost(field.type_name(), bytes)?,
            Type::String if field.name() == JSON_FIELD => {
                let values = memchr::memchr3_iter(b',', b'[', b'{', bytes).count();
                values.saturating_mul(JSON_VALUE_BYTES)
            }
            Type::String | Type::Bytes => 0,
            // Packed numbers can take a byte each, and eight when they are decoded.
            _ => bytes.len().saturating_mul(8 * BYTE_COPIES),
        };

        Ok(match field.label() {
            Label::Repeated => inner.saturating_add(ITEM_BYTES),
            Label::Optional | Label::Required => inner,
        })
    }
}

fn take_delimited<'a>(message: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(decode_varint(message).ok()?).ok()?;
    message.split_off(..len)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_proto::cache_v1::{SetItem, StoreItem};
    use candor_proto::record_v1::{BatchAddRequest, Content, FindRequest, RecordItem};

    use super::*;

    fn cost_of_batch(message: &[u8]) -> Result<usize, Malformed> {
        let schema = Schema::new();
        let name = schema.request_of("/candor.record.v1.RecordService/BatchAdd");
        schema.cost(name.unwrap(), message)
    }

    #[test]
    fn items_and_json_values_count_but_contents_that_look_like_them_do_not() {
        let content = Content {
            value: [0x0a, 0].repeat(1_000).into(),
            ..Content::default()
        };
        let item = RecordItem {
            record: r#"{"a":[1,2]}"#.to_owned(),
            contents: vec![content; 2],
            ..RecordItem::default()
        };
        let request = BatchAddRequest {
            items: vec![item; 5],
            ..BatchAddRequest::default()
        };

        let each = 3 * ITEM_BYTES + 3 * JSON_VALUE_BYTES;
        assert_eq!(cost_of_batch(&request.encode_to_vec()), Ok(5 * each));
    }

    /// The library would decode all of such a field before it noticed.
    #[test]
    fn a_field_that_is_longer_than_its_message_is_malformed() {
        let item_with_long_content = [0x0a, 2, 0x32, 2, 0x0a, 0];
        assert_eq!(cost_of_batch(&item_with_long_content), Err(Malformed));
    }

    #[test]
    fn the_estimate_covers_the_largest_items() {
        for size in [
            size_of::<StoreItem>(),
            size_of::<SetItem>(),
            size_of::<RecordItem>(),
            size_of::<FindRequest>(),
        ] {
            assert!(3 * size <= ITEM_BYTES, "{size}");
        }
    }
}
