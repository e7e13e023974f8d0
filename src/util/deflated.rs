//! Reads the texts that `src/build.rs` has deflated into the binary: the manual and the status
//! page.

/// Inflates a text from `src/build.rs`. Returns an empty string if the data is invalid.
pub fn text(deflated: &[u8]) -> String {
    let text = miniz_oxide::inflate::decompress_to_vec(deflated);
    String::from_utf8(text.unwrap_or_default()).unwrap_or_default()
}
