//! What a layer contains, as its file name states it.

use std::fmt;
use std::ops::Range;

use headwater_protocol::Lsn;

/// Identifies a layer and determines its bytes.
///
/// H3: the layer has every entry with an LSN in `(from, to]` that was live at `horizon`. If `from` is 0, that includes
/// the entries without an LSN. So it can stand in for any node's layers of that range.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LayerName {
    /// The exclusive start of its range.
    pub from: Lsn,
    /// The inclusive end of its range; above `from`.
    pub to: Lsn,
    /// A committed LSN, at least `to`. The layer is valid only for a log that contains it.
    pub horizon: Lsn,
    /// The XXH3-64 of the file.
    pub checksum: u64,
    /// X2: the layer has no entry that was removed before the erasure record at this LSN, or it is 0. The horizon cannot
    /// show that, because during replay it is ahead of the applied records.
    pub erasure: Lsn,
}

impl LayerName {
    /// The name of a layer of `(range.start, range.end]`.
    pub fn new(range: Range<Lsn>, horizon: Lsn, checksum: u64) -> LayerName {
        LayerName { from: range.start, to: range.end, horizon, checksum, erasure: Lsn::ZERO }
    }

    /// The name of a layer that reflects the erasure record at `erasure`, and so needs a log with that record.
    #[must_use]
    pub fn with_erasure(self, erasure: Lsn) -> LayerName {
        LayerName { horizon: self.horizon.max(erasure), erasure, ..self }
    }

    /// Accepts only what `Display` writes.
    pub fn parse(text: &str) -> Option<LayerName> {
        let mut fields = text.strip_suffix(".parquet")?.split('-');
        let mut lsn = || fields.next()?.parse().ok().map(Lsn::new).filter(|lsn| lsn.is_possible());
        let (from, to, horizon) = (lsn()?, lsn()?, lsn()?);
        let checksum = u64::from_str_radix(fields.next()?, 16).ok()?;
        let erasure =
            Some(Lsn::new(fields.next().unwrap_or("0").parse().ok()?)).filter(|lsn| lsn.is_possible())?;
        let name = LayerName { from, to, horizon, checksum, erasure };
        (from < to && to.max(erasure) <= horizon && name.to_string() == text).then_some(name)
    }

    /// Its range, as the log bytes of its records.
    pub fn range(&self) -> Range<Lsn> {
        self.from..self.to
    }
}

impl fmt::Display for LayerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to, horizon] = [self.from, self.to, self.horizon].map(Lsn::get);
        write!(f, "{from:020}-{to:020}-{horizon:020}-{:016x}", self.checksum)?;
        // Only log format 4 has erasures, so no earlier release meets this field.
        if self.erasure > Lsn::ZERO {
            write!(f, "-{:020}", self.erasure.get())?;
        }
        f.write_str(".parquet")
    }
}

/// Chooses the fewest layers that cover as much of `range` as possible, and among equals the latest erasure and horizon.
/// Returns them in order, and the gaps that remain. They may overlap, and extend past the range.
pub fn cover(
    layers: impl IntoIterator<Item = LayerName>,
    range: Range<Lsn>,
) -> (Vec<LayerName>, Vec<Range<Lsn>>) {
    let mut layers = Vec::from_iter(layers);
    layers.sort_unstable();
    let mut layers = layers.into_iter().peekable();
    let (mut chosen, mut gaps, mut at) = (Vec::new(), Vec::new(), range.start);
    while at < range.end {
        let started = std::iter::from_fn(|| layers.next_if(|layer| layer.from <= at));
        if let Some(best) =
            started.filter(|layer| layer.to > at).max_by_key(|layer| (layer.to, layer.erasure, layer.horizon))
        {
            at = best.to;
            chosen.push(best);
        } else {
            let next = layers.peek().map_or(range.end, |layer| layer.from.min(range.end));
            gaps.push(at..next);
            at = next;
        }
    }
    (chosen, gaps)
}
