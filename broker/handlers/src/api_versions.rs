//! ApiVersions 0-5: lists the APIs that this broker supports, and the features of the cluster. From version 5 on, a client says
//! which node of which cluster it wants to reach, because an address may have been given to another node (KIP-1242).
//!
//! If we do not know the version of the request, we answer with version 0, UNSUPPORTED_VERSION and the range of this API
//! (KIP-511). We advertise Produce from version 0 but refuse 0 to 2, because librdkafka before 2.8 derives its support for
//! compression from this range (KAFKA-18659).

use std::sync::Arc;

use ottla_api::context::BrokerContext;
use ottla_wire::api::ApiKey;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::api_versions_response::{ApiKey as Entry, FinalizedFeature, SupportedFeature};
use ottla_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_wire::text::Text;

use super::{Answer, Call, Client};

/// From this version on a client names its software, and the name is checked.
const NAMED_FROM: i16 = 3;
/// Characters of these names that are kept for as long as the client is connected.
const NAME_LENGTH_MAX: usize = 128;
/// The node id that means "any node".
const NO_NODE: i32 = -1;

pub(super) fn handle(
    context: &Arc<BrokerContext>,
    client: &mut Client,
    call: Call,
    request: ApiVersionsRequest,
) -> Answer {
    let mut response = ApiVersionsResponse::default();
    if call.version >= NAMED_FROM {
        let (name, version) = (&request.client_software_name, &request.client_software_version);
        if !is_software_name(name) || !is_software_name(version) {
            response.error_code = ErrorCode::InvalidRequest.code();
            return call.ready(&response);
        }
        client.software = Some((kept(name), kept(version)));
    }
    let image = context.image.current();
    let here = (image.cluster_id(), context.options.node_id);
    if let Err(code) = check_meant(request.cluster_id.as_deref(), request.node_id, here, client.is_signing_in)
    {
        response.error_code = code.code();
        return call.ready(&response);
    }
    response.api_keys = served(call.version);
    response.supported_features = context
        .features
        .iter()
        // Before version 4 a client does not understand a least level of 0.
        .filter(|feature| call.version >= 4 || feature.level_min > 0)
        .map(|feature| SupportedFeature {
            name: feature.name.into(),
            min_version: feature.level_min,
            max_version: feature.level_max,
        })
        .collect();
    response.finalized_features_epoch = image.index().0.max(0);
    response.finalized_features = image
        .features()
        .map(|(name, level)| FinalizedFeature {
            name: Text::from(name),
            max_version_level: level,
            min_version_level: level,
        })
        .collect();
    call.ready(&response)
}

/// A name with memory of its own: a part of the request would keep the whole request in memory.
fn kept(name: &Text) -> Text {
    Text::from(name.chars().take(NAME_LENGTH_MAX).collect::<String>())
}

/// Checks whether the client has reached the node that it wants: both fields match, or neither is set. A client that has not signed
/// in does not learn which node this is.
fn check_meant(
    cluster_id: Option<&str>,
    node_id: i32,
    here: (&str, i32),
    is_signing_in: bool,
) -> Result<(), ErrorCode> {
    match (cluster_id, node_id) {
        (None, NO_NODE) => Ok(()),
        (None, _) | (Some(_), NO_NODE) => Err(ErrorCode::InvalidRequest),
        (Some(cluster_id), node_id) if is_signing_in || (cluster_id, node_id) == here => Ok(()),
        _ => Err(ErrorCode::RebootstrapRequired),
    }
}

/// The answer to a version of ApiVersions that this broker does not know.
pub(super) fn unsupported(call: Call) -> Answer {
    let call = Call { version: 0, ..call };
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: served(0).into_iter().filter(|entry| entry.api_key == ApiKey::ApiVersions.code()).collect(),
        ..Default::default()
    };
    call.ready(&response)
}

fn served(_version: i16) -> Vec<Entry> {
    super::dispatcher::SERVED
        .iter()
        .map(|key| Entry {
            api_key: key.code(),
            min_version: key.advertised_min(),
            max_version: *key.versions().end(),
        })
        .collect()
}

/// Kafka's rule: letters and digits, with dots and dashes inside.
fn is_software_name(name: &str) -> bool {
    let alphanumeric = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    alphanumeric(name.chars().next())
        && alphanumeric(name.chars().next_back())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_learns_that_it_has_reached_another_node_than_it_means() {
        let check = |cluster_id, node_id| check_meant(cluster_id, node_id, ("here", 1), false);
        assert_eq!((check(None, -1), check(Some("here"), 1)), (Ok(()), Ok(())));
        for (cluster_id, node_id) in [("here", 2), ("there", 1), ("", 1)] {
            assert_eq!(check(Some(cluster_id), node_id), Err(ErrorCode::RebootstrapRequired));
            assert_eq!(check_meant(Some(cluster_id), node_id, ("here", 1), true), Ok(()));
        }
        for is_signing_in in [false, true] {
            for (cluster_id, node_id) in [(Some("here"), -1), (None, 1)] {
                let half = check_meant(cluster_id, node_id, ("here", 1), is_signing_in);
                assert_eq!(half, Err(ErrorCode::InvalidRequest));
            }
        }
    }

    #[test]
    fn a_name_does_not_keep_its_request_in_memory() {
        let name = Text::from("a".repeat(NAME_LENGTH_MAX + 1));
        assert_eq!(&*kept(&name), "a".repeat(NAME_LENGTH_MAX));
        let name = Text::from_static("librdkafka");
        assert!(kept(&name) == name && kept(&name).as_bytes().as_ptr() != name.as_bytes().as_ptr());
    }

    #[test]
    fn software_names_follow_the_pattern() {
        assert!(["a", "librdkafka", "apache-kafka-java", "4.4.0", "a1"].into_iter().all(is_software_name));
        assert!(["", "-a", "a-", ".a", "a b", "a_b", "é"].into_iter().all(|name| !is_software_name(name)));
    }
}
