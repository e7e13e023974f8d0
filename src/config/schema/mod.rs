//! The table of all keys (`keys`, with rows of `setting`), and the tree of written values that is checked
//! against it (`section`).

pub(super) mod keys;
pub(super) mod section;
pub(super) mod setting;
pub(super) mod suggest;
