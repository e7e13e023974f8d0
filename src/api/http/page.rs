//! The status page: a single document that loads nothing from other hosts.

use std::sync::LazyLock;

use base64::Engine as _;
use sha2::{Digest as _, Sha256};

use crate::util::deflated;

/// The document: `page.html`, which `src/build.rs` has compressed.
pub static PAGE: LazyLock<String> = LazyLock::new(|| {
    let page = include_bytes!(concat!(env!("OUT_DIR"), "/page.html.deflated"));
    deflated::text(page)
});

/// The media type of the page.
pub const CONTENT_TYPE: &str = "text/html; charset=utf-8";

/// Returns the page's security headers. They allow only its own style sheet and script, identified
/// by their hashes, and requests to its own origin.
pub fn security() -> String {
    format!(
        "Content-Security-Policy: default-src 'none'; style-src '{}'; script-src '{}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'\r\n\
         X-Frame-Options: DENY\r\n\
         Cross-Origin-Opener-Policy: same-origin\r\n",
        hash(inner("style")),
        hash(inner("script")),
    )
}

/// Returns the content of the page's first element with this tag.
fn inner(tag: &str) -> &'static str {
    let behind = PAGE.split_once(&format!("<{tag}>"));
    let within = behind.and_then(|(_, rest)| rest.split_once(&format!("</{tag}>")));
    within.map_or("", |(within, _)| within)
}

fn hash(text: &str) -> String {
    let digest = Sha256::digest(text.as_bytes());
    let digest = base64::engine::general_purpose::STANDARD.encode(digest);
    format!("sha256-{digest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_loads_nothing_from_another_host() {
        assert!(!inner("style").is_empty() && !inner("script").is_empty());
        for foreign in [
            "https://",
            "//cdn",
            "@import",
            "url(",
            " style=",
            " onclick=",
            "innerHTML",
        ] {
            assert!(!PAGE.contains(foreign), "{foreign}");
        }
        let outside = PAGE.replace("http://www.w3.org/2000/svg", "");
        assert!(!outside.contains("http://"));
        assert_eq!(PAGE.matches("<script").count(), 1);
        assert_eq!(PAGE.matches("<style").count(), 1);
    }
}
