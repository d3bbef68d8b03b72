//! DescribeCluster 0-2: lists the brokers and, if the client asks for them, the fenced ones too.

use std::sync::Arc;

use ottla_api::authorization::OPERATIONS_OMITTED;
use ottla_api::context::BrokerContext;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::describe_cluster_response::Broker;
use ottla_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_wire::text::Text;

use super::{Answer, Call};

/// The only endpoints that this listener tells of: brokers.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(super) fn handle(context: &Arc<BrokerContext>, call: Call, request: DescribeClusterRequest) -> Answer {
    if request.endpoint_type != BROKERS {
        let (code, message) = if request.endpoint_type == CONTROLLERS {
            (ErrorCode::MismatchedEndpointType, "this listener describes only brokers; controllers use gRPC")
        } else {
            (ErrorCode::UnsupportedEndpointType, "unknown endpoint type")
        };
        return call.ready(&DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(message.into()),
            endpoint_type: request.endpoint_type,
            ..Default::default()
        });
    }
    let image = context.image.current();
    let nodes = BrokerContext::nodes(&image, &call.listener);
    let mut brokers: Vec<Broker> = nodes
        .iter()
        .map(|node| Broker {
            broker_id: node.id,
            host: node.host.clone(),
            port: node.port,
            rack: node.rack.as_deref().map(Text::from),
            is_fenced: false,
        })
        .collect();
    if request.include_fenced_brokers {
        brokers.extend(BrokerContext::fenced_nodes(&image, &call.listener).into_iter().map(|node| Broker {
            broker_id: node.id,
            host: node.host,
            port: node.port,
            rack: node.rack.map(Text::from),
            is_fenced: true,
        }));
        brokers.sort_by_key(|broker| broker.broker_id);
    }
    call.ready(&DescribeClusterResponse {
        cluster_id: Text::from(image.cluster_id()),
        controller_id: context.controller_id(&nodes),
        brokers,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            context.access(&call).cluster_operations()
        } else {
            OPERATIONS_OMITTED
        },
        ..Default::default()
    })
}
