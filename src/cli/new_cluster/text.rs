//! Pieces of the generated and the printed text.

/// Returns `text`, or nothing unless `condition` holds.
pub(super) fn only_if(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

/// Returns a heading with its indented commands.
pub(super) fn block(heading: &str, commands: &[String]) -> String {
    format!("\n{heading}:\n\n    {}\n", commands.join("\n    "))
}
