//! Observes the messages, enums and calls in the descriptors that the server is built with.
//!
//! The protocol between nodes is among them, because nodes of two releases speak it during an upgrade.

use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

use super::{Facts, assert_still_offered};

pub fn files() -> Vec<FileDescriptorProto> {
    let mut files = FileDescriptorSet::decode(quoral::proto::DESCRIPTORS).expect("descriptors").file;
    files.retain(|file| file.package().starts_with("quoral."));
    files
}

fn add_enum(facts: &mut Facts, scope: &str, of: &EnumDescriptorProto) {
    for value in &of.value {
        facts.insert(format!("{scope}.{}.{} = {}", of.name(), value.name(), value.number()));
    }
}

fn add_message(facts: &mut Facts, scope: &str, message: &DescriptorProto) {
    let name = format!("{scope}.{}", message.name());
    facts.insert(format!("{name}: message"));
    for field in &message.field {
        let label = match field.oneof_index {
            _ if field.proto3_optional() => "optional".to_owned(),
            Some(index) => format!("oneof {}", message.oneof_decl[index as usize].name()),
            None if field.label() == Label::Repeated => "repeated".to_owned(),
            None => "singular".to_owned(),
        };
        let kind = match field.type_name() {
            "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
            named => named.to_owned(),
        };
        facts.insert(format!("{name}.{} = {}: {label} {kind}", field.name(), field.number()));
    }
    message.nested_type.iter().for_each(|nested| add_message(facts, &name, nested));
    message.enum_type.iter().for_each(|nested| add_enum(facts, &name, nested));
}

#[test]
fn protobuf_fields_and_calls_stay() {
    let mut facts = Facts::new();
    for file in files() {
        let package = file.package();
        // The names in generated Go and Java code depend on these options, and on the file in which a message is declared.
        let options = file.options.clone().unwrap_or_default();
        facts.extend([
            format!("{}: go_package = {:?}", file.name(), options.go_package()),
            format!("{}: java_package = {:?}", file.name(), options.java_package()),
            format!("{}: java_multiple_files = {}", file.name(), options.java_multiple_files()),
        ]);
        let scope = format!("{}: {package}", file.name());
        file.message_type.iter().for_each(|message| add_message(&mut facts, &scope, message));
        file.enum_type.iter().for_each(|of| add_enum(&mut facts, &scope, of));
        for service in &file.service {
            for call in &service.method {
                let stream = |is_stream| if is_stream { "stream " } else { "" };
                let request = format!("{}{}", stream(call.client_streaming()), call.input_type());
                let response = format!("{}{}", stream(call.server_streaming()), call.output_type());
                facts.insert(format!("{scope}.{}/{}({request}) -> {response}", service.name(), call.name()));
            }
        }
    }
    assert_still_offered("protobuf", &facts);
}
