//! Parses JSON and YAML. `node` is the tree of a YAML document, and `scalar` resolves its plain values.

pub(super) mod json;
pub(super) mod node;
pub(super) mod scalar;
pub(super) mod yaml;
