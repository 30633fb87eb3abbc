//! Begins and lists the restores from histories.

use std::time::Duration;

use super::clients::NodeService;
use crate::api::RestoreHandler;
use crate::api::guard::{AsAdmin, AsMonitor};
use crate::api::restore::{RestoreError, RestoreRequest, RestoreView};
use crate::net::transport::BoxFuture;
use crate::types::error::{Failure, quoted};
use crate::types::limits::{CLOCK_SKEW_DEFAULT, RESTORE_KEYSPACES};

/// For the audit log. The request is not checked yet.
fn describe(request: &RestoreRequest) -> String {
    let mut text = format!("at={}", request.at.map_or_else(|| "now".to_owned(), |at| at.utc()));
    for of in request.keyspaces.iter().take(RESTORE_KEYSPACES) {
        text += &format!(" {} as {}", quoted(&of.source), quoted(&of.target));
    }
    text
}

impl RestoreHandler for NodeService {
    fn begin_restore(
        &self,
        by: AsAdmin,
        request: RestoreRequest,
    ) -> BoxFuture<'_, Result<RestoreView, RestoreError>> {
        let entry = by.begin(None, Some(describe(&request)));
        Box::pin(async move {
            let result = match self.coordinator.admission.admit(0) {
                Ok(_admitted) => self.history.begin_restore(&request).await,
                Err(failure) => Err(failure.into()),
            };
            entry.finish(&result);
            result
        })
    }

    fn restores(&self, _: AsMonitor) -> BoxFuture<'_, Result<Vec<RestoreView>, Failure>> {
        Box::pin(async move {
            // An older map might lack a restore that has just begun, which would then seem to have ended.
            let map = self.maps.of_majority(&self.coordinator.links).await?;
            Ok(map.modes.restores.keys().filter_map(|id| RestoreView::of(&map, *id)).collect())
        })
    }

    fn exact_within(&self) -> Duration {
        self.history.clock_skew().max(CLOCK_SKEW_DEFAULT)
    }
}
