//! The sessions of a server on which pg-witness can log in. They answer the statements of the probe, the sync
//! check and the mark, and refuse all others. Each commit is a transaction, whose ID is its number.

use std::net::IpAddr;
use std::rc::Rc;

use pg_witness::reactor::{self, TcpListener, TcpStream};

use super::{SyncPair, postgres};

const SSL_REQUEST_BYTES: usize = 8;

/// Accepts sessions until it is dropped.
pub async fn serve(pair: &Rc<SyncPair>, host: IpAddr) {
    let listener = TcpListener::bind((host, 5432).into()).unwrap();
    let mut sessions = Vec::new();
    while let Ok((stream, _)) = listener.accept().await {
        let pair = pair.clone();
        sessions.retain(|it: &smol::Task<_>| !it.is_finished());
        sessions.push(reactor::spawn(async move {
            session(&pair, host, &stream).await
        }));
    }
}

/// Each request arrives in one read, because the client waits for its response.
async fn session(pair: &SyncPair, host: IpAddr, stream: &TcpStream) -> Option<()> {
    let mut buffer = vec![0; 4_096];
    if stream.read(&mut buffer).await.ok()? == SSL_REQUEST_BYTES {
        stream.write_all(b"N").await.ok()?;
        stream.read(&mut buffer).await.ok()?;
    }
    let mut response = message(b'R', &[0; 4]);
    loop {
        response.extend(message(b'Z', b"I"));
        stream.write_all(&response).await.ok()?;
        let length = stream.read(&mut buffer).await.ok()?;
        let query = String::from_utf8_lossy(buffer[..length].strip_prefix(b"Q")?).into_owned();
        response = respond(pair, host, &query).await?;
    }
}

/// Returns `None` if the server is demoted while a commit waits.
async fn respond(pair: &SyncPair, host: IpAddr, query: &str) -> Option<Vec<u8>> {
    let server = pair.server(host).postgres;
    let number_after = |text: &str| {
        let digits = query
            .split_once(text)?
            .1
            .split(|it: char| !it.is_ascii_digit())
            .next()?;
        digits.parse::<u64>().ok()
    };
    let truth = |it: bool| Some(if it { "t" } else { "f" }.to_owned());
    let number = |it: u64| Some(it.to_string());
    Some(if query.contains("SELECT 1, pg_") {
        row(&[number(1), truth(!server.is_primary)])
    } else if query.contains("SELECT pg_backend_pid()") {
        row(&[number(1)])
    } else if let Some(xid) = number_after("txid_status(") {
        let last = server.replayed().commits;
        let replayed = number(server.replayed().lsn()).filter(|_| !server.is_primary);
        let status = (xid <= last).then(|| "committed".into());
        row(&[
            number(server.reported_lsn()),
            replayed,
            truth(false),
            status,
            number(last + 1),
        ])
    } else if !server.is_primary || number_after("completed <> ") == Some(server.end.commits) {
        Vec::new()
    } else if query.contains("pg_logical_emit_message") {
        let commit = postgres::commit_synchronously(pair, host).await?;
        let timeline = Some(format!("{:08X}", commit.timeline));
        row(&[
            number(commit.commits),
            number(commit.lsn()),
            timeline,
            number(commit.commits),
            None,
        ])
    } else if query.contains("pg_conf_load_time") {
        let waits = truth(server.waits_since.is_some());
        row(&[
            Some(format!("{:?}", server.waits_since)),
            waits.clone(),
            waits,
            truth(true),
        ])
    } else {
        message(b'E', b"SERROR\0C42501\0Mpermission denied\0\0")
    })
}

fn row(values: &[Option<String>]) -> Vec<u8> {
    let mut body = u16::try_from(values.len()).unwrap().to_be_bytes().to_vec();
    for value in values {
        let length = value
            .as_ref()
            .map_or(-1, |it| i32::try_from(it.len()).unwrap());
        body.extend(length.to_be_bytes());
        body.extend(value.iter().flat_map(|it| it.bytes()));
    }
    message(b'D', &body)
}

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
    [&[tag][..], &length, body].concat()
}
