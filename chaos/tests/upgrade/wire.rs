//! The protobuf files only grow. Names count as well as numbers: JSON and generated clients use them.

use std::collections::BTreeSet;

use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

use super::samples::{DESCRIPTORS, releases, unpack};

#[test]
fn every_call_field_and_value_of_every_release_is_unchanged() {
    let present = entries(regent_proto::DESCRIPTORS);
    for version in releases() {
        let dir = tempfile::tempdir().unwrap();
        unpack(version, dir.path()).unwrap();
        let released = entries(&std::fs::read(dir.path().join(DESCRIPTORS)).unwrap());
        assert!(released.len() > 300, "{version} has only {} entries", released.len());
        let lost: Vec<&String> = released.difference(&present).collect();
        assert!(lost.is_empty(), "removed or changed since {version}: {lost:#?}");
    }
}

/// A line for each call, field and enum value, with all that a peer relies on.
fn entries(descriptors: &[u8]) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for file in FileDescriptorSet::decode(descriptors).unwrap().file {
        add_types(file.package(), &file.message_type, &file.enum_type, &mut lines);
        for service in &file.service {
            for call in &service.method {
                let shape =
                    (call.input_type(), call.client_streaming(), call.output_type(), call.server_streaming());
                lines.insert(format!("{}.{}/{} {shape:?}", file.package(), service.name(), call.name()));
            }
        }
    }
    lines
}

fn add_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    lines: &mut BTreeSet<String>,
) {
    for message in messages {
        let scope = format!("{scope}.{}", message.name());
        for field in &message.field {
            // An optional field has a oneof of its own.
            let oneof = field.oneof_index.map(|index| message.oneof_decl[index as usize].name());
            let shape = (field.label(), field.r#type(), field.type_name(), oneof);
            lines.insert(format!("{scope}.{} = {} {shape:?}", field.name(), field.number()));
        }
        add_types(&scope, &message.nested_type, &message.enum_type, lines);
    }
    for kind in enums {
        lines.extend(
            kind.value
                .iter()
                .map(|value| format!("{scope}.{}.{} = {}", kind.name(), value.name(), value.number())),
        );
    }
}
