//! The client must compute the position and the partition of a key exactly as the server does.
//!
//! One test compares it with the server's code. The other has fixed numbers, with which clients in other
//! languages can be tested too.

use quoral_client::route::{partition, position};
use quoral_core::ring::partition::Partitions;
use quoral_core::types::key::Position;

#[test]
fn client_and_server_compute_the_same_positions_and_partitions() {
    // Keys of 4 to 1 024 bytes, and two special ones.
    let numbered = |n: u32| n.to_be_bytes().repeat(1 + n as usize % 256);
    let keys: Vec<Vec<u8>> = (0..1_000).map(numbered).chain([vec![0], vec![255; 1_024]]).collect();
    for keyspace in ["default", "carts", "a-rather-long-name-of-a-keyspace"] {
        for key in &keys {
            let server_position = Position::of(keyspace, key);
            assert_eq!(position(keyspace, key), server_position.0);
            for count in [16, 256, 65_536] {
                let server_partition = Partitions::new(count).expect("a power of two").of(server_position).0;
                assert_eq!(partition(server_position.0, count as usize), Some(server_partition.into()));
            }
        }
    }
}

#[test]
fn known_keys_have_known_positions() {
    let known = [
        ("default", "cart:42", 0x8c41_2124_f7d5_8774),
        ("carts", "cart:42", 0xc9ea_4b61_6ef4_a0e1),
        ("default", "\u{1f6d2}", 0x4fac_d02e_a843_c649),
    ];
    for (keyspace, key, expected) in known {
        let computed = position(keyspace, key.as_bytes());
        assert_eq!(computed, expected, "{keyspace} {key}: {computed:#018x}");
    }
}
