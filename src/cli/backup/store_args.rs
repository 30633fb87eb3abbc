//! The arguments that name the place of the backups.

use std::path::PathBuf;

use clap::Args;

use crate::backup::error::BackupError;
use crate::backup::store::Store;

// A doc comment here would replace the description of each verb that has these options.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Backup target: a folder, or s3://BUCKET/PREFIX.
    #[arg(value_name = "TARGET")]
    place: PathBuf,
    /// Without S3 keys, use the role of this machine or pod.
    ///
    /// This sends requests to the metadata address of the cloud.
    #[arg(long)]
    cloud_credentials: bool,
}

impl StoreArgs {
    pub fn open(&self) -> Result<Store, BackupError> {
        Store::open(&self.place, self.cloud_credentials)
    }
}
