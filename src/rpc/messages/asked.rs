//! Decodes the requests of other nodes.

use super::cas::{AskAcceptor, AskAnnexes, AskRunner, Fence, Motion, Propose};
use super::disk::AskDisk;
use super::feed::{self, AskNotes, BackupMarks, FetchListed, ListJournal, SiteMarks};
use super::filing::FileChanges;
use super::forward::{self, Forward};
use super::frames::{Framed, Read};
use super::history::AskHistory;
use super::index::ListBuilds;
use super::offers::{AwaitPuts, ListConsents, Offer};
use super::owners::AskCopies;
use super::peer_request::{AnswerSlot, PeerRefusal, PeerRequest, Reply, VoteReply};
use super::records::{self, Fetch, FetchPage, FindRequest, Store};
use super::salvage::Salvage;
use super::status::{AskHints, AskStanding, AskWorkers, Ping, RunRepair};
use super::tombstones::{self, JudgeDead, PurgeDead};
use super::top::{AskLargest, AskTop};
use super::transfer::TransferRecords;
use super::trees::{CompareLists, CompareNodes, CompareRoots, FetchRecords};
use super::usage::AskUsage;
use crate::proto::{self, operation};
use crate::quorum::cas::messages::Arrival;
use crate::replica::index::ListEntries;
use crate::types::ids::KeyspaceId;
use crate::types::key::Key;
use crate::version::cas::version::BallotNumber;

/// A request of another node, with an object that sends the answer back.
pub enum Asked {
    Offer(Offer, VoteReply),
    Read(Read, Reply<Fetch>),
    ListConsents(ListConsents, Reply<ListConsents>),
    AwaitPuts(Reply<AwaitPuts>),
    Store(Store, Reply<Store>),
    Fetch(Fetch, Reply<Fetch>),
    Page(FetchPage, Reply<FetchPage>),
    FindRequest(FindRequest, Reply<FindRequest>),
    Forward(Box<Forward>, Reply<Forward>),
    CompareRoots(CompareRoots, Reply<CompareRoots>),
    CompareNodes(CompareNodes, Reply<CompareNodes>),
    CompareLists(CompareLists, Reply<CompareLists>),
    FetchRecords(FetchRecords, Reply<FetchRecords>),
    TransferRecords(TransferRecords, Reply<TransferRecords>),
    Salvage(Salvage, Reply<Salvage>),
    Copies(AskCopies, Reply<AskCopies>),
    JudgeDead(JudgeDead, Reply<JudgeDead>),
    PurgeDead(PurgeDead, Reply<PurgeDead>),
    Hints(Reply<AskHints>),
    RunRepair(RunRepair, Reply<RunRepair>),
    Standing(Reply<AskStanding>),
    Disk(Reply<AskDisk>),
    History(AskHistory, Reply<AskHistory>),
    Workers(AskWorkers, Reply<AskWorkers>),
    Top(Reply<AskTop>),
    Largest(Reply<AskLargest>),
    Ping(Reply<Ping>),
    Acceptor(AskAcceptor, Reply<AskAcceptor>),
    Annexes(AskAnnexes, Reply<AskAnnexes>),
    Runner(AskRunner, Reply<AskRunner>),
    Propose(Box<Propose>, Reply<Propose>),
    Fence(Fence, Reply<Fence>),
    FileChanges(FileChanges, Reply<FileChanges>),
    ListJournal(ListJournal, Reply<ListJournal>),
    FetchListed(FetchListed, Reply<FetchListed>),
    BackupMarks(BackupMarks, Reply<BackupMarks>),
    Notes(AskNotes, Reply<AskNotes>),
    SiteMarks(SiteMarks, Reply<SiteMarks>),
    Usage(AskUsage, Reply<AskUsage>),
    ListEntries(ListEntries, Reply<ListEntries>),
    ListBuilds(ListBuilds, Reply<ListBuilds>),
}

/// Combines a decoded request with the object that sends its answer. If the request could not be decoded,
/// refuses it.
fn accept<Q: PeerRequest>(
    request: Result<Q, PeerRefusal>,
    slot: AnswerSlot,
    asked: impl FnOnce(Q, Reply<Q>) -> Asked,
) -> Option<Asked> {
    match request {
        Ok(request) => {
            let reply = Reply::new(&request, slot);
            Some(asked(request, reply))
        }
        Err(refusal) => {
            slot.refuse(refusal);
            None
        }
    }
}

impl Asked {
    /// Combines a request from a frame with the object that sends its answer.
    pub fn of_frame(request: Framed, slot: AnswerSlot) -> Asked {
        match request {
            Framed::Offer(offer) => Asked::Offer(offer, VoteReply(slot)),
            Framed::Read(read) => Asked::Read(read, slot.into()),
        }
    }

    /// Decodes a request. If the request is not valid, this function refuses it and returns `None`. A
    /// forwarded value may have at most `value_limit` bytes.
    pub fn read(operation: proto::Operation, slot: AnswerSlot, value_limit: usize) -> Option<Asked> {
        let proto::Operation { keyspace_id, key, sort, kind, .. } = operation;
        let keyspace = KeyspaceId(keyspace_id);
        let Some(kind) = kind else {
            slot.refuse(PeerRefusal::bad_request("kind: is missing or not known"));
            return None;
        };
        let key =
            move || Key::new(key, sort).map_err(|invalid| PeerRefusal::bad_request(invalid.to_string()));
        let ask_acceptor = |key: Result<Key, _>, motion: Result<Motion, _>| {
            Ok(AskAcceptor { keyspace, key: key?, motion: motion? })
        };
        match kind {
            operation::Kind::ListConsents(body) => accept(feed::read(&body), slot, Asked::ListConsents),
            operation::Kind::AwaitPuts(_) => accept(Ok(AwaitPuts), slot, |_, reply| Asked::AwaitPuts(reply)),
            operation::Kind::Store(store) => {
                accept(key().and_then(|key| Store::read(keyspace, key, store)), slot, Asked::Store)
            }
            operation::Kind::Fetch(fetch) => {
                accept(key().map(|key| Fetch::read(keyspace, key, &fetch)), slot, Asked::Fetch)
            }
            operation::Kind::FindRequest(find) => accept(
                key().and_then(|key| FindRequest::read(keyspace, key, &find)),
                slot,
                Asked::FindRequest,
            ),
            operation::Kind::Page(page) => accept(records::read_page(keyspace, page), slot, Asked::Page),
            operation::Kind::Forward(forward) => match Forward::read(keyspace, forward, value_limit) {
                Ok(forward) => {
                    accept(Ok(forward), slot, |forward, reply| Asked::Forward(Box::new(forward), reply))
                }
                Err(failure) => {
                    slot.send(forward::failed(&failure));
                    None
                }
            },
            operation::Kind::CompareRoots(roots) => {
                accept(CompareRoots::read(roots), slot, Asked::CompareRoots)
            }
            operation::Kind::CompareNodes(nodes) => {
                accept(CompareNodes::read(keyspace, &nodes), slot, Asked::CompareNodes)
            }
            operation::Kind::CompareItems(lists) => {
                accept(CompareLists::read(keyspace, &lists), slot, Asked::CompareLists)
            }
            operation::Kind::FetchItems(items) => {
                accept(FetchRecords::read(keyspace, &items), slot, Asked::FetchRecords)
            }
            operation::Kind::TransferRecords(wanted) if wanted.salvage.is_some() => {
                accept(Salvage::read(keyspace, wanted), slot, Asked::Salvage)
            }
            operation::Kind::TransferRecords(wanted) => {
                accept(TransferRecords::read(keyspace, wanted), slot, Asked::TransferRecords)
            }
            operation::Kind::AskCopies(asked) => accept(AskCopies::read(asked), slot, Asked::Copies),
            operation::Kind::JudgeDead(dead) => {
                accept(tombstones::read(keyspace, dead).map(JudgeDead), slot, Asked::JudgeDead)
            }
            operation::Kind::PurgeDead(dead) => {
                accept(tombstones::read(keyspace, dead).map(PurgeDead), slot, Asked::PurgeDead)
            }
            operation::Kind::Prepare(body) => {
                accept(ask_acceptor(key(), Motion::read_prepare(&body)), slot, Asked::Acceptor)
            }
            operation::Kind::Accept(body) => {
                accept(ask_acceptor(key(), Motion::read_accept(body, None, None)), slot, Asked::Acceptor)
            }
            operation::Kind::AcceptAnnexed(body) => {
                accept(ask_acceptor(key(), Motion::read_accept_annexed(&body)), slot, Asked::Acceptor)
            }
            operation::Kind::AskAnnexes(body) => {
                accept(key().and_then(|key| AskAnnexes::read(keyspace, key, &body)), slot, Asked::Annexes)
            }
            operation::Kind::FileChanges(body) => accept(FileChanges::read(&body), slot, Asked::FileChanges),
            operation::Kind::AskRunner(body) => accept(AskRunner::read(&body), slot, Asked::Runner),
            operation::Kind::Propose(body) => {
                let propose = key().and_then(|key| Propose::read(keyspace, key, Arrival::Usual, &body));
                accept(propose, slot, |propose, reply| Asked::Propose(Box::new(propose), reply))
            }
            operation::Kind::ProposeAs(body) => {
                let propose = key().and_then(|key| Propose::read_with_arrival(keyspace, key, &body));
                accept(propose, slot, |propose, reply| Asked::Propose(Box::new(propose), reply))
            }
            operation::Kind::Fence(number) => accept(Ok(Fence(BallotNumber(number))), slot, Asked::Fence),
            operation::Kind::ListJournal(body) => accept(feed::read(&body), slot, Asked::ListJournal),
            operation::Kind::FetchListed(body) => accept(feed::read(&body), slot, Asked::FetchListed),
            operation::Kind::BackupMarks(body) => accept(feed::read(&body), slot, Asked::BackupMarks),
            operation::Kind::AskNotes(body) => accept(feed::read(&body), slot, Asked::Notes),
            operation::Kind::AskUsage(body) => accept(feed::read(&body), slot, Asked::Usage),
            operation::Kind::SiteMarks(body) => accept(feed::read(&body), slot, Asked::SiteMarks),
            operation::Kind::ListEntries(body) => accept(feed::read(&body), slot, Asked::ListEntries),
            operation::Kind::ListBuilds(body) => accept(feed::read(&body), slot, Asked::ListBuilds),
            operation::Kind::Hints(_) => accept(Ok(AskHints), slot, |_, reply| Asked::Hints(reply)),
            operation::Kind::RunRepair(run) => accept(RunRepair::read(run), slot, Asked::RunRepair),
            operation::Kind::Proofs(_) => accept(Ok(AskStanding), slot, |_, reply| Asked::Standing(reply)),
            operation::Kind::History(from) => accept(Ok(AskHistory { from }), slot, Asked::History),
            operation::Kind::Disk(_) => accept(Ok(AskDisk), slot, |_, reply| Asked::Disk(reply)),
            operation::Kind::Workers(begin) => accept(AskWorkers::read(&begin), slot, Asked::Workers),
            operation::Kind::Top(_) => accept(Ok(AskTop), slot, |_, reply| Asked::Top(reply)),
            operation::Kind::Largest(_) => accept(Ok(AskLargest), slot, |_, reply| Asked::Largest(reply)),
            operation::Kind::Ping(_) => accept(Ok(Ping), slot, |_, reply| Asked::Ping(reply)),
        }
    }
}
