//! Accepts etcd clients.

use std::rc::Rc;
use std::time::Duration;

use super::connection;
use super::service::Etcd3Service;
use crate::api::http::connections::{HttpConnection, HttpConnections};
use crate::api::http::server::try_listen;
use crate::config::Etcd3Config;
use crate::driver::Driver;
use crate::interventions::Interventions;
use crate::net::tls::TlsServer;
use crate::reactor::{self, Timer};

/// The interval between attempts to open the port.
const LISTEN_INTERVAL: Duration = Duration::from_secs(1);

/// Serves the store of this member's cluster until it is dropped. `tls` has the certificates that
/// `config` names.
pub async fn serve(
    interventions: Rc<Interventions>,
    config: Etcd3Config,
    tls: Option<Rc<TlsServer>>,
) {
    let name = interventions.driver.name.clone();
    let service = Rc::new(Etcd3Service::new(interventions, &config));
    let _sealing = reactor::spawn(service.clone().keep_sealed());
    let report = |tls| reactor::spawn(report_certificate(service.member.clone(), tls));
    let _reporting = tls.clone().map(report);
    let (listener, at) = loop {
        match try_listen(&config.listen).await {
            Ok(listening) => break listening,
            Err(error) => {
                let error = format!("cannot listen on {}: {error}", config.listen);
                service.member.note_store_listening(Some(error));
                Timer::after(LISTEN_INTERVAL).await;
            }
        }
    };
    service.member.note_store_listening(None);
    let scheme = if tls.is_some() { "https" } else { "http" };
    log::info!("{name}: etcd3: serving Patroni at {scheme}://{at}");
    let serves_both = config.serves_both_protocols();
    let connections = Serving(Rc::default());
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let connection = HttpConnection::accept(&connections.0, stream, client.ip());
                let (service, tls) = (service.clone(), tls.clone());
                reactor::spawn(async move {
                    let tls = tls.as_deref();
                    connection::serve(&service, &connection, tls, serves_both, client.ip()).await
                })
                .detach();
                // In a flood there is always another connection to accept.
                smol::future::yield_now().await;
            }
            Err(error) => {
                service.report_accept(&error);
                Timer::after(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Reports the port's certificate to the member, at the start and after each renewal.
async fn report_certificate(member: Rc<Driver>, tls: Rc<TlsServer>) {
    loop {
        let (certificate, renewed) = tls.certificate();
        member.note_store_certificate(certificate);
        renewed.await;
    }
}

/// Closes all connections when the server is dropped, because a stopped cluster has no store.
struct Serving(Rc<HttpConnections>);

impl Drop for Serving {
    fn drop(&mut self) {
        self.0.close();
    }
}
