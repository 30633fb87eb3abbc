//! Gets changes of users into the cluster map, and records there whether all nodes require logins. `src/security` has the rules.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::clients::NodeService;
use crate::api::guard::AsAdmin;
use crate::api::{ChangeUserError, UserChanged, UserRequest};
use crate::net::tls::network::secure_random;
use crate::net::tls::sigv4;
use crate::ring::access::{Access, Token};
use crate::ring::layout::ClusterMap;
use crate::security::login::Mode;
use crate::security::posture;
use crate::security::token::Secret;
use crate::security::users::{UserEdit, UserError};
use crate::types::error::{Cause, Failure};
use crate::types::ids::TokenId;
use crate::types::time::{WallMs, WallRange};

/// How often the nodes are asked for their modes, while that of this node differs from what the map records.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

impl NodeService {
    fn new_token(&self, user: &str, lifetime: Option<Duration>) -> Result<(Secret, Token), Failure> {
        let random =
            secure_random().map_err(|error| Failure::early(Cause::NotServing(format!("broken: {error}"))))?;
        let secret = Secret::new(TokenId(self.env.random() as u32), random);
        let WallRange { believed: created, latest, .. } = self.coordinator.clock.wall_range();
        let end = |lifetime: Duration| {
            WallMs(latest.0.saturating_add(lifetime.as_millis().try_into().unwrap_or(u64::MAX)))
        };
        let token = Token { id: secret.id, user: user.to_owned(), created, expires: lifetime.map(end) };
        Ok((secret, token))
    }

    pub(super) async fn edit_user(
        &self,
        by: AsAdmin,
        request: UserRequest,
    ) -> Result<UserChanged, ChangeUserError> {
        let UserRequest { name, change, token } = request;
        let can_sign = token.is_some_and(|token| token.can_sign);
        let (secret, token) = token.map(|token| self.new_token(&name, token.lifetime)).transpose()?.unzip();
        let signing_key = if can_sign { secret.as_ref().map(sigv4::signing_key) } else { None };
        let made = secret.as_ref().map(|secret| format!("; new token {}", secret.id)).unwrap_or_default();
        let entry = by.begin(None, Some(format!("{name}: {change}{made}")));
        let edit =
            UserEdit { name, change, token: secret.as_ref().map(Secret::hash).zip(token), signing_key };
        let result = self.decide(&edit).await;
        entry.finish(&result);
        result?;
        let map = self.maps.current();
        let behind = match edit.revocation() {
            Some(subject) if map.level.brings().notices => {
                self.spread(&subject).await;
                self.maps.current().awaited(&subject, &self.maps.confirmed_maps())
            }
            Some(_) | None => self.maps.tell_all(&self.coordinator.links, &map).await,
        };
        Ok(UserChanged { map, token: secret, behind })
    }

    async fn decide(&self, edit: &UserEdit) -> Result<(), ChangeUserError> {
        let _admitted = self.coordinator.admission.admit(0)?;
        let links = &self.coordinator.links;
        // Without a majority, a change that is needless still succeeds. But a refusal may come from an old map.
        if let Err(failure) = self.maps.catch_up(links).await
            && edit.applied(&self.maps.current(), false).is_err()
        {
            return Err(failure.into());
        }
        let next = |map: &ClusterMap, is_in_doubt| {
            let access = edit.applied(map, is_in_doubt)?;
            if access == *map.access {
                return Ok(None);
            }
            let mut next = map.with_access(access).map_err(UserError::from)?;
            if let Some(subject) = edit.revocation() {
                next.add_revocation_notice(subject);
            }
            Ok(Some(next))
        };
        self.maps.change(links, next).await
    }
}

/// Keeps the lock in the cluster map in step with the modes of the nodes. Like each task of a node, it never returns.
pub async fn keep_lock(node: Arc<NodeService>, mut admitted: watch::Receiver<bool>) {
    let wanted = node.guard.mode == Mode::Required;
    let mut maps = node.maps.watch();
    let links = &node.coordinator.links;
    if node.guard.mode != Mode::Off && admitted.wait_for(|admitted| *admitted).await.is_ok() {
        while maps.wait_for(|map| map.access.is_locked != wanted).await.is_ok() {
            let map = node.maps.current();
            if node.maps.leads(links)
                && posture::lock(&node.standing.of_cluster(&map).await.postures(&map)) == Some(wanted)
                && let Ok(next) = map.with_access(Access { is_locked: wanted, ..(*map.access).clone() })
                && node.maps.propose_step(links, &map, next).await.is_ok()
                && node.maps.current().access.is_locked == wanted
            {
                let what = if wanted { "lock cluster" } else { "unlock cluster" };
                node.env.audit.by_node(what, None);
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    std::future::pending().await
}
