//! Narrows down the earlier records that a new one may belong to.

/// Keeps the candidates that pass a test, unless none does.
pub(crate) fn prefer<T>(candidates: &mut Vec<T>, test: impl Fn(&T) -> bool) {
    if candidates.iter().any(&test) {
        candidates.retain(test);
    }
}
