//! Registers the broker with the cluster and gets its broker epoch, which everything else needs.

use std::net::SocketAddr;
use std::time::Duration;

use ottla_api::options::{AdvertisedListener, BrokerOptions};
use ottla_link::Grant;
use ottla_partitions::directories::Directories;
use ottla_proto::controller as proto;
use ottla_proto::metadata as records;

use crate::start_error::StartError;

/// Kafka's DUPLICATE_BROKER_REGISTRATION.
const DUPLICATE_BROKER_REGISTRATION: i32 = 101;
/// Between two attempts to register: at first, and at most. The process before this one has mostly just ended.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The advertised addresses; a port of 0 is the one that was bound.
pub(crate) fn advertised(
    listeners: &[AdvertisedListener],
    addresses: &[(String, SocketAddr)],
) -> Vec<records::Endpoint> {
    listeners
        .iter()
        .map(|listener| {
            let bound =
                addresses.iter().find(|(name, _)| *name == listener.name).map(|(_, address)| address.port());
            let port = if listener.port == 0 { bound.unwrap_or(0) } else { listener.port };
            records::Endpoint {
                name: listener.name.clone(),
                host: listener.host.clone(),
                port: port.into(),
                security_protocol: listener.security_protocol.clone(),
            }
        })
        .collect()
}

/// What this broker is, as it registers: who it was before this start, where it listens, which directories it has.
pub(crate) fn registration(
    options: &BrokerOptions,
    directories: &Directories,
    endpoints: Vec<records::Endpoint>,
) -> proto::RegisterBrokerRequest {
    proto::RegisterBrokerRequest {
        cluster_id: directories.cluster_id().unwrap_or_default(),
        registration: Some(records::RegisterBrokerRecord {
            broker_id: options.node_id,
            incarnation_id: bytes::Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes()),
            endpoints,
            rack: options.rack.clone().unwrap_or_default(),
            log_directories: directories
                .ids()
                .into_iter()
                .map(|id| bytes::Bytes::copy_from_slice(id.as_bytes()))
                .collect(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            grpc_endpoint: options.grpc_endpoint.clone().unwrap_or_default(),
            // Which it was the controller knows, by the marker's epoch.
            last_stop: records::LastStop::Unclean.into(),
            features: ottla_metadata::features::own_ranges(),
            ..Default::default()
        }),
        previous_broker_epoch: directories.previous_broker_epoch().0,
    }
}

/// Registers until the cluster takes or refuses the broker; gives its epoch. From then on the directories are the cluster's.
pub(crate) async fn register(
    options: &BrokerOptions,
    grant: &Grant,
    directories: &Directories,
    request: &proto::RegisterBrokerRequest,
) -> Result<i64, StartError> {
    let id = options.node_id;
    let patience = options.registration_timeout;
    let deadline = tokio::time::Instant::now() + patience;
    let mut pause = RETRY_PAUSE;
    loop {
        let left = deadline.saturating_duration_since(tokio::time::Instant::now());
        let reply = options
            .controller
            .register(request.clone(), left)
            .await
            .map_err(|error| StartError::Registration(id, error))?;
        match reply.failure.filter(|failure| failure.error_code != 0) {
            None => {
                grant.set_broker_epoch(reply.broker_epoch);
                directories.set_cluster_id(&reply.cluster_id)?;
                tracing::info!(
                    broker = id,
                    epoch = reply.broker_epoch,
                    cluster = reply.cluster_id,
                    "registered"
                );
                return Ok(reply.broker_epoch);
            }
            // The lease of the process before this one runs out within the session timeout.
            Some(failure)
                if failure.error_code == DUPLICATE_BROKER_REGISTRATION
                    && tokio::time::Instant::now() < deadline =>
            {
                // Told once: nothing changes until the other one ends, or this one gives up.
                if pause == RETRY_PAUSE {
                    let seconds = patience.as_secs();
                    tracing::warn!(
                        broker = id,
                        "{}; this process waits up to {seconds} s for it to end",
                        failure.message
                    );
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RETRY_PAUSE_MAX);
            }
            Some(failure) => return Err(StartError::Refused(id, failure.message)),
        }
    }
}
