//! Serves the status API, the status page and the metrics over HTTP/1.1.
//!
//! The server runs on the thread that votes and must never delay it. A response is built one
//! cluster at a time and yields in between, and the number of connections, the size of request
//! heads and the duration of each step are limited. If the port is in use, the server logs that and
//! retries. Nothing is computed except on request, and no response contains a secret (S11).
//!
//! `httparse` parses the request heads, and each connection serves one request. The server library
//! that would fit, `edge-http` 0.8, was evaluated and rejected. It reads a head byte by byte, with
//! one system call each on the voting thread, and drains a request body of any length. That code
//! path contains `unreachable!` and `unwrap!`, which with `panic = "abort"` would stop the witness
//! from voting. The library also uses `unsafe`, and brings a WebSocket, `embassy-sync` and
//! `edge-nal`, which we would have to implement for our reactor's sockets.
//!
//! * [`request`]: parses and authorizes a request;
//! * [`site`]: the data that is served; [`response`]: checks and routes a request; `clusters`: the
//!   responses that describe clusters;
//! * `writer`: sends a response; `usage`: the resource usage of the process;
//! * [`page`]: the status page and its security headers;
//! * [`server`]: sockets and timeouts; [`connections`]: open connections;
//! * [`slots`]: admission and eviction under load; [`token`]: compares credentials;
//! * [`client`]: the requests of our own commands.

pub(crate) mod client;
mod clusters;
pub(crate) mod connections;
mod page;
pub(crate) mod request;
mod response;
pub mod server;
pub mod site;
pub(super) mod slots;
pub(super) mod token;
mod usage;
mod writer;
