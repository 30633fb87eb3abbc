//! The two writes that a program for backups needs. It reads with [`Client::watch_raw`].

use crate::attempt::{Attempt, Boxed};
use crate::client::Client;
use crate::error::Error;
use crate::op::Op;
use crate::proto::{ConfirmBackupRequest, ImportRequest};

impl Client {
    /// Stores whole records in a keyspace that is closed for a restore, within the client's timeout. After an error some of
    /// them may be stored, and it is safe to send all again.
    pub async fn import(&self, request: ImportRequest) -> Result<(), Error> {
        self.boxed_import(request).await
    }

    #[inline(never)]
    fn boxed_import(&self, request: ImportRequest) -> Boxed<'_, ()> {
        Box::pin(async move {
            let send = |attempt: Attempt| {
                let mut request = attempt.request(request.clone());
                // The message has no field for the timeout.
                request.set_timeout(attempt.timeout);
                async move { attempt.feed().import(request).await }
            };
            self.call(Op::NamedWrite, send).await.map(drop)
        })
    }

    /// Tells the cluster that a backup is complete, so that the status and the metrics show its age. It is safe to repeat.
    pub async fn confirm_backup(&self, request: ConfirmBackupRequest) -> Result<(), Error> {
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move { attempt.feed().confirm_backup(request).await }
        };
        self.call(Op::NamedWrite, send).await.map(drop)
    }
}
