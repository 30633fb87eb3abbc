//! Decides when the failures of a filer are worth a warning. A few are usual, for example until all nodes know a new volume.

use crate::types::limits::{FAILURES_LAST, FILER_PAUSE_MAX, FILER_SEARCH_TIMEOUT};
use crate::types::time::Mono;

#[derive(Debug, Default)]
pub struct Trouble {
    /// The first and the last failure of a series.
    series: Option<(Mono, Mono)>,
}

impl Trouble {
    /// Notes a failure. Returns true if the filer has kept failing for so long that the node should warn.
    pub fn lasts(&mut self, now: Mono) -> bool {
        // A series must outlast the pause and the next try, even if that is a search which times out.
        let series = self.series.filter(|(_, last)| now < *last + FILER_SEARCH_TIMEOUT + FILER_PAUSE_MAX * 2);
        let first = series.map_or(now, |(first, _)| first);
        self.series = Some((first, now));
        now >= first + FAILURES_LAST
    }
}
