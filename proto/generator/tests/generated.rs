//! The files in `proto/src/generated` are what the protobuf files give. With `QUORAL_WRITE_PROTOS=1` this test
//! writes them anew.
//!
//! The messages of clients and the protocol between nodes are generated into two files, since clients don't need
//! the second one. Both belong to one protobuf package, for which prost makes only one file at a time. So the
//! second run is told that the messages of the first run exist already.

use std::fs;
use std::path::Path;

use prost::Message as _;
use prost_types::FileDescriptorSet;

const PROTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Generates code with the settings of `builder`.
fn generate(builder: tonic_prost_build::Builder, files: FileDescriptorSet) -> Vec<u8> {
    let out = tempfile::tempdir().expect("a folder");
    builder.bytes(".").out_dir(out.path()).compile_fds(files).expect("the files are valid");
    fs::read(out.path().join("quoral.v1.rs")).expect("all files are of one package")
}

/// The names and contents of all generated files.
fn generated() -> [(&'static str, Vec<u8>); 3] {
    let compile = |names: &[&str]| {
        let paths = names.iter().map(|name| format!("quoral/v1/{name}.proto"));
        protox::compile(paths, [PROTO]).expect("the files are valid")
    };
    let clients = compile(&["failure", "kv", "cluster", "users", "feed", "index", "history"]);
    let all = compile(&["failure", "kv", "cluster", "users", "feed", "index", "history", "peer"]);
    let descriptors = all.encode_to_vec();

    let for_nodes = "#[cfg(feature = \"server\")]";
    let mut peer = tonic_prost_build::configure().codec_path("crate::peer_codec::CountedLists");
    for file in &clients.file {
        let messages = file.message_type.iter().map(|message| message.name());
        for name in messages.chain(file.enum_type.iter().map(|one| one.name())) {
            peer = peer.extern_path(format!(".quoral.v1.{name}"), format!("crate::{name}"));
        }
    }
    let mut only_peer = all;
    for file in &mut only_peer.file {
        file.service.retain(|service| service.name() == "Peer");
    }
    [
        (
            "clients.rs",
            generate(
                tonic_prost_build::configure()
                    .codec_path("crate::codec::SmallBuffers")
                    .server_mod_attribute(".", for_nodes),
                clients,
            ),
        ),
        ("peer.rs", generate(peer, only_peer)),
        ("descriptors.bin", descriptors),
    ]
}

#[test]
fn the_generated_files_are_what_the_protobuf_files_give() {
    let folder = Path::new(PROTO).join("src/generated");
    let renew = std::env::var_os("QUORAL_WRITE_PROTOS").is_some();
    for (name, content) in generated() {
        let path = folder.join(name);
        if renew {
            fs::write(&path, &content).expect("the file can be written");
        }
        let is_current = fs::read(&path).is_ok_and(|found| found == content);
        assert!(
            is_current,
            "{name} is out of date: run QUORAL_WRITE_PROTOS=1 cargo test -p quoral-generator"
        );
    }
}
