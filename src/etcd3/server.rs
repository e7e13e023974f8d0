//! Accepts etcd clients.

use std::rc::Rc;
use std::time::Duration;

use super::connection;
use super::service::Etcd3Service;
use crate::config::Etcd3Config;
use crate::driver::Driver;
use crate::http::connections::{HttpConnection, HttpConnections};
use crate::http::server::listen;
use crate::reactor::{self, Timer};

/// Serves the store of this member's cluster until it is dropped.
pub async fn serve(member: Rc<Driver>, config: Etcd3Config) {
    let name = member.name.clone();
    let service = Rc::new(Etcd3Service::new(member, &config));
    let missing = format!("{name}: etcd3: Patroni on this machine has no store");
    let (listener, at) = listen(&config.listen, &missing).await;
    log::info!("{name}: etcd3: serving Patroni at http://{at}");
    let connections = Serving(Rc::default());
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let connection = HttpConnection::accept(&connections.0, stream);
                let service = service.clone();
                reactor::spawn(async move { connection::serve(&service, &connection).await })
                    .detach();
            }
            Err(error) => {
                service.report_accept(&error);
                Timer::after(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Connections that end with the server: a cluster that has stopped has no store.
struct Serving(Rc<HttpConnections>);

impl Drop for Serving {
    fn drop(&mut self) {
        self.0.close();
    }
}
