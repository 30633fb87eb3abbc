//! The drivers keep the rules that the model assumes (`tests/rooms/model/repeats`). The states are rare, so the tests plant them: they give
//! the replicas the offers that a coordinator would have sent before it died.

use std::sync::Arc;
use std::time::Duration;

use quoral::node::store::Committer;
use quoral::node::store::job::{Job, OfferedWrite, VoteTo};
use quoral::proto::GetRequest;
use quoral::proto::get_request::Answers;
use quoral::proto::kv_client::KvClient;
use quoral::quorum::consent::{Answer, Kind, Offer, Offerer};
use quoral::replica::requests::Fingerprint;
use quoral::replica::sealed::SealedVersion;
use quoral::ring::route::Route;
use quoral::storage::schema::StoredKey;
use quoral::types::ids::RequestId;
use quoral::types::key::Key;
use quoral::types::limits::REQUESTS_REMEMBERED;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};
use tonic::Status;

use super::{Scene, put};
use crate::keyspaces::channel;
use crate::owners::step_until;

/// The key `k0` of a scene, with a stamp that is above those of all nodes.
pub struct Planter {
    pub scene: Scene,
    pub route: Route,
    pub stamp: Stamp,
    /// What the write `repeated` stores, and when that expires.
    pub payload: Payload,
    pub expires_at: Option<WallMs>,
}

impl Planter {
    pub fn new() -> Planter {
        let scene = Scene::new([0; 3], 1);
        let route = Route::find(Arc::new(scene.cluster.newest_map()), "default", b"k0").expect("a route");
        let wall = scene.cluster.hosts[0].service().expect("the node runs").coordinator.clock.wall();
        let stamp = committer(&scene, 0).draw(wall, Stamp::default());
        Planter { scene, route, stamp, payload: Payload::Value("repeated".into()), expires_at: None }
    }

    /// The request id of the write `repeated`.
    pub fn id(&self) -> RequestId {
        RequestId(u128::from_be_bytes(self.scene.writes[0].request_id[..].try_into().expect("16 bytes")))
    }

    /// Lets a replica accept an offer of the write with this value. `maker` is the node whose version the offer brings, if it brings one.
    pub fn offer(
        &mut self,
        replica: usize,
        value: &'static str,
        kind: Kind,
        above: u64,
        maker: Option<usize>,
    ) {
        let (id, payload, expires_at) = match value {
            "repeated" => (self.id(), self.payload.clone(), self.expires_at),
            _ => (RequestId(7), Payload::Value(value.into()), None),
        };
        let key =
            StoredKey::new(self.route.partition, self.route.keyspace.id, Key::new("k0", "").expect("a key"));
        let stamp = Stamp(self.stamp.0 + above);
        let version = maker.map(|maker| {
            let node = self.scene.cluster.hosts[maker].id;
            let request = Some(id);
            let record =
                Record::Lww(LwwVersion { stamp, node, payload: payload.clone(), expires_at, request });
            SealedVersion::new(&key.storage_key, &record, None)
        });
        let write = OfferedWrite {
            fingerprint: Fingerprint::of(&key.storage_key, &payload),
            storage_key: key.storage_key,
            tree: self.route.tree(),
            epoch: self.route.owners().epoch,
            id,
            age: None,
            offer: Offer { kind, stamp, has_version: version.is_some() },
            offerer: Offerer::OwnPut,
            version,
        };
        let (send, answers) = std::sync::mpsc::channel();
        committer(&self.scene, replica)
            .submit(Job::Offer(write, VoteTo::Function(Box::new(move |answer| drop(send.send(answer))))));
        self.scene.cluster.run_for(20);
        assert!(matches!(answers.try_recv(), Ok(Ok(Answer::Vote(vote))) if vote.is_accepted));
    }

    pub fn has_firm_consent(&self, replica: usize) -> bool {
        !committer(&self.scene, replica).firm_consents(&[self.route.tree()]).is_empty()
    }

    /// Repeats the write through n2, which hears n1 long before n3. Returns what a get finds then.
    fn repeat_and_read(&mut self) -> String {
        self.scene.cluster.sim.set_link_latency("n2", "n3", Duration::from_millis(40));
        let write = self.scene.writes[0].clone();
        self.scene.run(put("n2", write.clone())).expect("all nodes are up");
        self.scene.cluster.crash(2, 1, false);
        self.scene.read(&write, 3_000).expect("two nodes are up")
    }
}

pub fn committer(scene: &Scene, node: usize) -> Committer {
    scene.cluster.hosts[node].service().expect("the node runs").coordinator.committer.clone()
}

/// Only n3 has the version. Another write has the same stamp, and loses because its node has a lower id.
#[test]
fn a_repeat_does_not_take_another_write_with_the_same_stamp_for_a_later_one() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(2, "repeated", Kind::Count, 5, Some(2));
    for replica in [0, 1] {
        planter.offer(replica, "other", Kind::Count, 5, Some(0));
        planter.offer(replica, "repeated", Kind::Count, 5, None);
    }
    assert_eq!(planter.repeat_and_read(), "repeated");
}

/// n1 and n2 have counted the stamp that only n3 has stored, so they hide the version of an earlier attempt.
#[test]
fn a_repeat_replaces_a_version_that_a_majority_hides() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(2, "repeated", Kind::Count, 9, Some(2));
    for replica in [0, 1] {
        planter.offer(replica, "repeated", Kind::Count, 5, Some(0));
        planter.offer(replica, "repeated", Kind::Count, 9, None);
    }
    assert_eq!(planter.repeat_and_read(), "repeated");
}

#[test]
fn a_refill_copies_firm_consents() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(1, "repeated", Kind::Firm, 1 << 30, None);
    planter.scene.cluster.crash(2, 1, false);
    planter.scene.cluster.lose_disk(2);
    planter.scene.cluster.heal();
    step_until(&mut planter.scene.cluster, "the start of n3", 20_000, |cluster| {
        cluster.hosts[2].service().is_some()
    });
    planter.scene.recover();
    assert!(planter.has_firm_consent(2) && !planter.has_firm_consent(0));
}

#[test]
fn a_new_owner_copies_firm_consents() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(0, "repeated", Kind::Firm, 1 << 30, None);
    planter.scene.begin_to_replace_n1();
    planter.scene.recover();
    assert!(planter.has_firm_consent(3));
}

/// Only n2 has counted the first stamp. A second attempt can still store the greater one, to which n1 and n3 have consented.
#[test]
fn a_repeat_makes_offers_although_its_node_has_no_room_for_request_ids() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(1, "repeated", Kind::Count, 5, Some(0));
    for replica in [0, 2] {
        planter.offer(replica, "repeated", Kind::Firm, 9, None);
    }
    let n2 = planter.scene.cluster.hosts[1].service().expect("the node runs");
    n2.coordinator.metrics.requests_remembered.set(REQUESTS_REMEMBERED);
    let write = planter.scene.writes[0].clone();
    let answer = planter.scene.run(put("n2", write)).expect("n2 knows the request id");
    assert!(answer.stamp > planter.stamp.0 + 9, "the second attempt can replace a later write");
}

/// Gets the key from all three replicas, and tries again for up to three seconds.
pub fn read_from_all(scene: &mut Scene) -> Result<Vec<u8>, Status> {
    let get = GetRequest { key: "k0".into(), answers: Some(Answers::R(3)), ..Default::default() };
    let found = scene.try_for(3_000, move || {
        let get = get.clone();
        async move { KvClient::new(channel("n2")).get(get).await }
    })?;
    Ok(found.into_inner().siblings[0].value.to_vec())
}

/// Only n1 has consented to the greater stamp, and the coordinator of that offer is gone.
#[test]
fn a_replica_withdraws_a_consent_that_hides_what_a_majority_has_counted() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(0, "repeated", Kind::Firm, 9, None);
    planter.offer(1, "repeated", Kind::Count, 5, Some(1));
    read_from_all(&mut planter.scene).expect("n1 hides the version only when this get has written it back");
    planter.scene.cluster.run_for(20);
    assert_eq!(read_from_all(&mut planter.scene).expect("all nodes are up"), b"repeated");
    assert!(!planter.has_firm_consent(0));
}

/// n1 hides the first stamp, and has missed the version with the second one.
#[test]
fn a_replica_fetches_the_version_that_replaces_the_one_that_it_hides() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(0, "repeated", Kind::Count, 5, Some(0));
    planter.offer(0, "repeated", Kind::Count, 9, None);
    for replica in [1, 2] {
        planter.offer(replica, "repeated", Kind::Count, 9, Some(1));
    }
    assert_eq!(read_from_all(&mut planter.scene).expect("all nodes are up"), b"repeated");
}
