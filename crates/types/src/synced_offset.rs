//! The rule for the metadata of a group offset that a mirror has synced.

/// Whether the metadata that is stored with `offset` belongs to it. A mirror stores the metadata of
/// the source's offset, and consumers must not see it while the local offset is another one: some
/// record in it which later records they have processed.
pub fn owns_metadata(offset: i64, source_offset: i64, is_mirrored: bool) -> bool {
    !is_mirrored || source_offset < 0 || source_offset == offset
}
