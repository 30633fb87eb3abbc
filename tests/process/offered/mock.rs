//! A gRPC server that answers each call with a message in which every field is set.
//!
//! Many JSON fields appear only for a moment in a real cluster, for example while a node is rebuilt. With these answers the
//! command line prints all of them, every time. The messages are made from the descriptors, so new fields are set too.

use std::net::SocketAddr;

use axum::http::{HeaderMap, HeaderValue, Response};
use prost::encoding;
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorProto};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::protobuf;

/// The value of strings. It also stands for any key of a JSON object whose keys are data.
const TEXT: &str = "*";

pub struct Mock {
    pub address: SocketAddr,
    _runtime: Runtime,
}

#[derive(Clone)]
struct Answers {
    files: Vec<FileDescriptorProto>,
    left_out: &'static [&'static str],
    /// The value of numbers. It grows with each answer, so that counters have rates.
    number: u64,
}

impl Mock {
    /// `left_out` has fields that stay unset, such as `PlanResponse.change`, and calls that end without an answer, such as `Put`.
    pub fn start(left_out: &'static [&'static str]) -> Mock {
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let address = listener.local_addr().expect("an address");
        let answers = Answers { files: protobuf::files(), left_out, number: 1 };
        runtime.spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(answers.clone().serve(connection));
            }
        });
        Mock { address, _runtime: runtime }
    }
}

impl Answers {
    async fn serve(mut self, connection: TcpStream) -> Result<(), h2::Error> {
        let mut connection = h2::server::handshake(connection).await?;
        // A request that is dropped before its end would be reset.
        let mut requests = Vec::new();
        while let Some(accepted) = connection.accept().await {
            let (request, mut respond) = accepted?;
            let name = request.uri().path().rsplit('/').next().expect("a path");
            if self.left_out.contains(&name) {
                return Ok(());
            }
            self.number += 1;
            let services = self.files.iter().flat_map(|file| &file.service);
            let call = services.flat_map(|service| &service.method).find(|call| call.name() == name);
            let message = self.encode(call.expect("a call of Quoral").output_type());
            let length = u32::try_from(message.len()).expect("a small message").to_be_bytes();
            let head = Response::builder().header("content-type", "application/grpc").body(());
            let mut body = respond.send_response(head.expect("a valid header"), false)?;
            body.send_data([&[0], &length[..], &message].concat().into(), false)?;
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            body.send_trailers(trailers)?;
            requests.push(request);
        }
        Ok(())
    }

    fn message(&self, full_name: &str) -> &DescriptorProto {
        let mut all: Vec<&DescriptorProto> = self.files.iter().flat_map(|file| &file.message_type).collect();
        all.extend(all.clone().iter().flat_map(|message| &message.nested_type));
        let name = full_name.rsplit('.').next();
        all.into_iter().find(|message| Some(message.name()) == name).expect(full_name)
    }

    /// A repeated field gets one element.
    fn encode(&self, full_name: &str) -> Vec<u8> {
        let message = self.message(full_name);
        let mut bytes = Vec::new();
        for field in &message.field {
            let name = format!("{}.{}", message.name(), field.name());
            let tag = field.number().unsigned_abs();
            match field.r#type() {
                _ if self.left_out.contains(&name.as_str()) => {}
                // With this field `status` would print nothing.
                _ if name == "StatusResponse.routing_only" => {}
                Type::Message => encoding::bytes::encode(tag, &self.encode(field.type_name()), &mut bytes),
                Type::String | Type::Bytes => {
                    // `cluster join` waits until it sees this kind of change.
                    let text = if name == "StagedChange.change" { "join" } else { TEXT };
                    encoding::string::encode(tag, &text.to_owned(), &mut bytes);
                }
                Type::Double | Type::Fixed64 | Type::Sfixed64 => {
                    encoding::double::encode(tag, &0.5, &mut bytes)
                }
                Type::Float | Type::Fixed32 | Type::Sfixed32 => {
                    encoding::float::encode(tag, &0.5, &mut bytes)
                }
                _ => encoding::uint64::encode(tag, &self.number, &mut bytes),
            }
        }
        bytes
    }
}
