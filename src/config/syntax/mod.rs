//! Parses JSON and YAML. `node` is the tree of a YAML document, and `scalar` resolves its plain values.

pub(super) mod json;
pub(crate) mod node;
pub(super) mod scalar;
pub(crate) mod yaml;
