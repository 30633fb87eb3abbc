//! The reports that the command line and the page both show, as words and as JSON.

pub mod automatic;
pub mod histories;
pub mod indexes;
pub mod sites;
pub mod status;
pub mod top;
