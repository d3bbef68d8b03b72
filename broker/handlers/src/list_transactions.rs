//! ListTransactions 0-2: lists the transactional ids that this broker coordinates (KIP-664). Filters: state and producer, age of
//! the transaction (KIP-994), and a pattern for the id (KIP-1152).

use std::ops::Deref;
use std::sync::Arc;

use ottla_api::authorization::{Operation, Resource};
use ottla_api::context::BrokerContext;
use ottla_coordinator::transaction::{TransactionFilter, TransactionListing};
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::list_transactions_response::TransactionState;
use ottla_wire::messages::{ListTransactionsRequest, ListTransactionsResponse};

use super::{Answer, Call};

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: ListTransactionsRequest) -> Answer {
    let (states, unknown_state_filters) = TransactionFilter::parse_states(&request.state_filters);
    let filter = TransactionFilter {
        only_unknown_states: states.is_empty() && !unknown_state_filters.is_empty(),
        states,
        producer_ids: request.producer_id_filters.into_iter().collect(),
        duration_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
    };
    let respond = |listed: Result<Vec<Listed>, ErrorCode>| match listed {
        Ok(listed) => ListTransactionsResponse {
            unknown_state_filters,
            transaction_states: listed.into_iter().map(|Listed(found)| found).collect(),
            ..Default::default()
        },
        Err(error) => ListTransactionsResponse { error_code: error.code(), ..Default::default() },
    };
    let Some(pattern) = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty()) else {
        return call.ready(&respond(list(context, &call, &filter)));
    };
    let (context, at) = (Arc::clone(context), call.clone());
    call.waiting(async move {
        let (within, asker) = (Arc::clone(&context), Asker::from(&at));
        let all = move || list(&within, &at, &filter);
        let listed = context.expressions.matching(&asker, pattern.detached(), all, |_| true).await;
        respond(listed.map_err(|(code, _)| code))
    })
}

/// A transaction to list. Patterns are compared with its transactional id.
struct Listed(TransactionState);

impl Deref for Listed {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.transactional_id
    }
}

fn list(context: &BrokerContext, call: &Call, filter: &TransactionFilter) -> Result<Vec<Listed>, ErrorCode> {
    let access = context.access(call);
    let now_ms = BrokerContext::now_ms();
    let lists = context.transactions.query_all(|machine| machine.list(now_ms, filter))?;
    let is_seen = |id: &str| access.sees(Operation::Describe, Resource::TransactionalId, id);
    let listed = lists.into_iter().flatten().filter(|found| is_seen(&found.transactional_id));
    let told = |found: TransactionListing| {
        Listed(TransactionState {
            transactional_id: found.transactional_id,
            producer_id: found.producer_id,
            transaction_state: found.state.name().into(),
        })
    };
    Ok(listed.map(told).collect())
}
