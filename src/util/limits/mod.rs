//! All limits (S10) on the bytes, counts and time that a peer, a disk or an
//! operator can make this process use. Reaching a limit causes a counted,
//! logged refusal, never a panic or silent growth.

mod connections;
mod group;
mod http;
mod net;
mod probe;
mod report;
mod settings;
mod storage;

pub use connections::*;
pub use group::*;
pub use http::*;
pub use net::*;
pub use probe::*;
pub use pysyncobj::limits::*;
pub use report::*;
pub use settings::*;
pub use storage::*;
