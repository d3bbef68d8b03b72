//! Appends a client's records, and has their schema ids checked if the topic requires it.

use bytes::Bytes;
use ottla_api::context::BrokerContext;
use ottla_coordinator_runtime::schemas::Patience;
use ottla_partitions::{AppendedRecords, ClientAppend, ClientRequest, Partition, ProduceRefusal};

const NO_REGISTRY: &str = "cannot check the schema ids: the schema registry is not available";

/// Gives the records back if they take long to check, or if this broker has to read the newest schemas first.
pub(super) fn append_quickly(
    context: &BrokerContext,
    replica: &Partition,
    records: Bytes,
    request: &ClientRequest,
) -> ClientAppend {
    let Some(demands) = replica.schema_validation() else {
        return replica.as_leader().append_quickly(records, request, None);
    };
    let mut inspector = context.schemas.inspector(replica.topic(), demands, Patience::None);
    match replica.as_leader().append_quickly(records.clone(), request, Some(&mut inspector)) {
        ClientAppend::Over(Err(refusal)) => {
            if inspector.finish() {
                ClientAppend::Over(Err(refusal))
            } else {
                ClientAppend::Large(records)
            }
        }
        ClientAppend::Over(Ok(mut appended)) => {
            appended.work_bytes = appended.work_bytes.saturating_add(inspector.work_bytes());
            ClientAppend::Over(Ok(appended))
        }
        large @ ClientAppend::Large(_) => large,
    }
}

/// Takes as long as the check needs, so the caller must have a turn.
pub(super) fn append_slowly(
    context: &BrokerContext,
    replica: &Partition,
    records: Bytes,
    request: &ClientRequest,
    patience: Patience,
) -> Result<AppendedRecords, ProduceRefusal> {
    let Some(demands) = replica.schema_validation() else {
        return replica.as_leader().append_of_client(records, request, None);
    };
    let mut inspector = context.schemas.inspector(replica.topic(), demands, patience);
    let appended = replica.as_leader().append_of_client(records.clone(), request, Some(&mut inspector));
    appended.map_err(|refusal| {
        if inspector.finish() { refusal } else { replica.as_leader().refuse_for_now(&records, NO_REGISTRY) }
    })
}
