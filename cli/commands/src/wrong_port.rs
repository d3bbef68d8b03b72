//! After a command could not talk to a server, finds out whether the user has mixed up the two kinds of addresses: `--server` takes gRPC
//! addresses, `--bootstrap` takes Kafka addresses.

use std::time::Duration;

use ottla_client::connection::Connection;

use crate::admin::Admin;
use crate::failure::Failure;
use crate::profile::Session;

/// The user waits for this after an error, so it must be short.
const PATIENCE: Duration = Duration::from_secs(3);

/// Replaces an error about a connection if the address is one of the other kind.
pub(crate) async fn explain(error: anyhow::Error, session: &Session) -> anyhow::Error {
    if !error.downcast_ref::<Failure>().is_some_and(Failure::is_of_connection) {
        return error;
    }
    let found = tokio::time::timeout(PATIENCE, async {
        if session.bootstrap.is_empty() { kafka(session).await } else { grpc(session).await }
    });
    found.await.ok().flatten().map_or(error, anyhow::Error::from)
}

/// What to say if a server of `--server` speaks the Kafka protocol.
async fn kafka(session: &Session) -> Option<Failure> {
    let security = session.access.server().ok()?;
    for server in &session.servers {
        if Connection::open(server, &security, PATIENCE).await.is_ok() {
            let message = format!("{server} is a Kafka address, but this command needs a gRPC address");
            return Some(Failure::new(message).hint(
                "specify the node's controller listener with --server HOST:PORT (port 9093 by default). Kafka addresses belong in \
                 --bootstrap, which works for produce, consume, group and others",
            ));
        }
    }
    None
}

/// What to say if an address of `--bootstrap` speaks gRPC.
async fn grpc(session: &Session) -> Option<Failure> {
    let session = Session { timeout: PATIENCE, ..session.clone() };
    for address in &session.bootstrap {
        let Ok(mut admin) = Admin::connect_to(address, &session).await else { continue };
        // A refusal is an answer too.
        if admin.describe_cluster().await.err().is_none_or(|failure| !failure.is_of_connection()) {
            let message = format!("{address} is a gRPC address, but --bootstrap needs a Kafka address");
            return Some(Failure::new(message).hint(format!(
                "use --server {address} instead, or specify a Kafka listener with --bootstrap HOST:PORT (port 9092 by default)"
            )));
        }
    }
    None
}
