//! Puts users and rights (`access.rs`) into a cluster map, and checks that they fit it.
//!
//! Invariants, which the decoder of the map checks:
//! 1. Each token belongs to a user, and each signing key to a token.
//! 2. Rights and audit settings name only keyspaces that exist. They name them by id, so a new keyspace with the name of a
//!    dropped one inherits nothing.

use std::sync::Arc;

use super::access::{Access, Audited, Right, check_user_name};
use super::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::limits;

impl ClusterMap {
    /// The next version of this map, with other users or settings.
    pub fn with_access(&self, access: Access) -> Result<ClusterMap, Invalid> {
        let next = ClusterMap { access: Arc::new(access), ..self.next_version()? };
        next.check_access()?;
        Ok(next)
    }

    pub(super) fn check_access(&self) -> Result<(), Invalid> {
        let access = &*self.access;
        if *access == Access::default() {
            return Ok(());
        }
        let size = postcard::serialize_with_flavor(access, postcard::ser_flavors::Size::default());
        Invalid::check_max("users", size.unwrap_or(usize::MAX), limits::ACCESS_BYTES, "bytes")?;
        for (name, rights) in &access.users {
            check_user_name(name)?;
            Invalid::check_max("rights", rights.len(), limits::USER_RIGHTS_MAX, "rights")?;
        }
        let scopes = access.users.values().flatten().filter_map(Right::scope);
        for scope in scopes.clone() {
            Invalid::check_max("prefix", scope.prefix.len(), limits::PARTITION_KEY_BYTES, "bytes")?;
        }
        let mut keyspaces = scopes.filter_map(|scope| scope.keyspace).chain(access.audited.keys().copied());
        let is_whole = keyspaces.all(|id| self.keyspace_by_id(id).is_some())
            && access.tokens.values().all(|token| access.users.contains_key(&token.user))
            && access.signing_keys.keys().all(|hash| access.tokens.contains_key(hash))
            && access.audited.values().all(|audited| *audited != Audited::Off);
        if is_whole {
            Ok(())
        } else {
            Err(Invalid::new("users", "name a keyspace or a user that does not exist"))
        }
    }
}
