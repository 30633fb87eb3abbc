//! The options with which `backup restore` and `backup drill` take data that they would otherwise refuse (rule 22).

use clap::Args;

use crate::backup::catalog::{Catalog, Selection};
use crate::backup::error::BackupError;
use crate::types::time::WallMs;

#[derive(Debug, Clone, Copy, Args)]
pub struct Allowed {
    /// Restore even data that may have a part of a transaction.
    #[arg(long)]
    allow_split: bool,
    /// If a history's changes of --at are not saved, take the last earlier backup.
    #[arg(long)]
    allow_older: bool,
}

impl Allowed {
    /// Refuses the flaws that are not allowed. `unsaved` are the keyspaces whose state of `at` only the cluster has.
    pub async fn check(
        self,
        catalog: &Catalog,
        selection: &Selection,
        only: Option<&str>,
        at: Option<WallMs>,
        unsaved: &[String],
    ) -> Result<(), BackupError> {
        if let Some(at) = at
            && !self.allow_older
        {
            catalog.check_time(selection, at, unsaved).await?;
        }
        if self.allow_split { Ok(()) } else { catalog.check_whole(selection, only, at).await }
    }
}
