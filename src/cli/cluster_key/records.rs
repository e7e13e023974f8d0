//! Compares `pg_hba.conf` and `pg_ident.conf` with the lists from which Patroni writes them. Pure.

/// Returns the number of the first line of `text` that Patroni would not write from `list`.
pub(super) fn unlisted(text: &str, list: &[&str]) -> Option<usize> {
    let is_listed = |line: &str| {
        list.iter()
            .flat_map(|it| it.lines())
            .any(|it| it.trim() == line)
    };
    let is_lost = |line: &str| !line.is_empty() && !line.starts_with('#') && !is_listed(line);
    let index = text.lines().map(str::trim).position(is_lost);
    index.filter(|_| !list.is_empty()).map(|it| it + 1)
}
