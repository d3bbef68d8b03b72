//! Lists, describes and deletes groups. Every broker returns the groups that it coordinates. Coordinators and leaders are asked for members, committed
//! offsets and lag, only for one page.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Path, State};
use futures_util::future::join_all;
use ottla_admin::operations::TURN;
use ottla_api::authorization::{Access, Operation, Resource};
use ottla_api::context::BrokerContext;
use ottla_api::hang_ups::outlive_caller;
use ottla_api::identity::Identity;
use ottla_coordinator_runtime::share::dead_letter_topic;
use ottla_link::control_runtime::aside;
use ottla_metadata::internal_topics::CONSUMER_OFFSETS;
use ottla_security::turns::Asker;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{DeleteGroupsRequest, ListGroupsRequest, ListGroupsResponse};
use ottla_wire::text::Text;
use serde_json::{Value, json};

use crate::Console;
use crate::answer::{Answer, ApiError, Json};
use crate::group_details::{self, ASSIGNED_MAX, Detail, NAME_BYTES_MAX, shortened};
use crate::login::Caller;
use crate::offsets::{LATEST, Offsets, Partitions, living};
use crate::parameters::{PAGE_SIZE_MAX, Parameters};
use crate::peers::TIMEOUT;

/// The version that tells types of groups.
const LIST_GROUPS_VERSION: i16 = 5;
const DELETE_GROUPS_VERSION: i16 = 2;
/// Up to so many groups a list may be sorted by what only coordinators and leaders know.
const SORTED_BY_LAG_MAX: usize = PAGE_SIZE_MAX;
/// Bytes of a group's id.
const ID_BYTES_MAX: usize = 1_024;

/// A group as the broker lists it that coordinates it.
#[derive(Debug, Clone)]
pub(crate) struct Listed {
    pub(crate) id: Text,
    pub(crate) kind: Text,
    pub(crate) state: Text,
    pub(crate) protocol: Text,
    pub(crate) coordinator: i32,
}

/// A group with what else is known of it.
struct Row {
    listed: Listed,
    members: Option<usize>,
    topics: Option<usize>,
    lag: Option<i64>,
}

/// `GET /groups?search=&state=&type=&sort=&order=&page=&size=`.
pub(crate) async fn list(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    parameters: Parameters,
) -> Answer {
    let page = parameters.page()?;
    let mut sort = parameters.word("sort", &["name", "state", "type", "members", "lag"])?;
    let descends = parameters.word("order", &["ascending", "descending"])? == "descending";
    let search = parameters.search();
    let (state, kind) = (parameters.text("state"), parameters.text("type"));

    let context = console.context()?;
    let access = caller.access(&console.node);
    let sees_all = access.has_cluster(Operation::Describe);
    let is_wanted = |group: &Listed| {
        (search.is_empty() || group.id.to_lowercase().contains(&search))
            && state.is_none_or(|state| group.state.eq_ignore_ascii_case(state))
            && kind.is_none_or(|kind| group.kind.eq_ignore_ascii_case(kind))
            && (sees_all || access.sees(Operation::Describe, Resource::Group, &group.id))
    };
    let (mut found, silent) = console.listed_groups(context, &caller, is_wanted).await;
    let needs_details = matches!(sort, "members" | "lag");
    if needs_details && found.len() > SORTED_BY_LAG_MAX {
        sort = "name";
    }
    if !needs_details {
        match sort {
            "state" => found.sort_by(|one, other| one.state.cmp(&other.state)),
            "type" => found.sort_by(|one, other| one.kind.cmp(&other.kind)),
            _ => {}
        }
        if descends {
            found.reverse();
        }
    }
    let (rows, page) = if needs_details && sort != "name" {
        let mut rows = console.rows(context, &access, found).await;
        rows.sort_by_key(|row| {
            if sort == "lag" { row.lag } else { row.members.and_then(|count| count.try_into().ok()) }
        });
        if descends {
            rows.reverse();
        }
        page.cut(rows)
    } else {
        let (found, page) = page.cut(found);
        (console.rows(context, &access, found).await, page)
    };
    let groups: Vec<Value> = rows.iter().map(Row::shown).collect();
    Ok(Json(json!({ "groups": groups, "page": page, "sort": sort, "silent": silent })))
}

impl Row {
    fn shown(&self) -> Value {
        json!({
            "id": &*shortened(self.listed.id.clone(), ID_BYTES_MAX),
            "type": self.listed.kind.to_lowercase(),
            "protocol": &*self.listed.protocol,
            "state": &*self.listed.state,
            "coordinator": self.listed.coordinator,
            "members": self.members,
            "topics": self.topics,
            "lag": self.lag,
        })
    }
}

impl Console {
    /// The wanted groups in the order of their IDs, and the brokers that did not answer.
    ///
    /// IDs can take hundreds of megabytes. So the brokers are asked in the caller's name, and leave out what it may not see. Check its
    /// rights anyway: brokers give a caller without a login the ACLs for `User:*`, which the console may not.
    async fn listed_groups(
        &self,
        context: &Arc<BrokerContext>,
        caller: &Caller,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> (Vec<Listed>, Vec<i32>) {
        let identity = Identity::new(caller.principal.clone(), caller.address.ip());
        let asker = Asker::from(&identity);
        let turn = self.group_lists.take(&asker.everywhere().unwrap_or(asker.by_network())).await;
        let context = Arc::clone(context);
        let asking = async move {
            let brokers = living(&context.image.current());
            let answers =
                join_all(brokers.into_iter().map(|broker| ask_for_groups(&context, broker, &identity)));
            (answers.await, turn)
        };
        let Some((answers, _turn)) = outlive_caller(TURN.try_with(Arc::clone).ok(), asking).await else {
            return Default::default();
        };
        let (mut groups, mut silent) = (Vec::new(), Vec::new());
        for (broker, answer) in answers {
            match answer {
                Some(answer) if answer.error_code == 0 => {
                    groups.extend(answer.groups.into_iter().map(|group| Listed {
                        id: group.group_id,
                        kind: group.group_type,
                        state: group.group_state,
                        protocol: shortened(group.protocol_type, NAME_BYTES_MAX),
                        coordinator: broker,
                    }));
                }
                // With an error code, its coordinators are loading.
                _ => silent.push(broker),
            }
        }
        aside(|| {
            groups.retain(is_wanted);
            // While a coordinator moves, two brokers may list the same group.
            groups.sort_by(|one, other| one.id.cmp(&other.id));
            groups.dedup_by(|one, other| one.id == other.id);
        });
        (groups, silent)
    }

    /// Members and lag of these groups.
    async fn rows(&self, context: &Arc<BrokerContext>, access: &Access, groups: Vec<Listed>) -> Vec<Row> {
        let details = group_details::details(&self.peers, context, &groups, 0).await;
        let read = details.values().filter_map(|detail| detail.committed.as_ref());
        let ends = self.ends(context, read.flat_map(BTreeMap::keys)).await;
        groups
            .into_iter()
            .map(|listed| {
                let detail = details.get(&listed.id);
                let committed = detail.and_then(|detail| detail.committed.as_ref()).map(|committed| {
                    committed.iter().filter(|((topic, _), _)| access.sees_topic(Operation::Describe, topic))
                });
                let topics = committed
                    .clone()
                    .map(|committed| committed.map(|((topic, _), _)| topic).collect::<BTreeSet<_>>().len());
                // Unknown where one partition's end is: the rest would be shown as all.
                let lag = committed.and_then(|committed| {
                    committed.map(|(key, committed)| committed.lag(ends.get(key).copied())).sum()
                });
                let members = detail.and_then(|detail| detail.members.as_ref()).map(Vec::len);
                Row { listed, members, topics, lag }
            })
            .collect()
    }

    /// Where these partitions end.
    async fn ends<'a>(
        &self,
        context: &Arc<BrokerContext>,
        partitions: impl Iterator<Item = &'a (Text, i32)>,
    ) -> Offsets {
        let mut wanted: BTreeMap<Text, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            wanted.entry(topic.clone()).or_default().insert(*partition);
        }
        let wanted: Partitions =
            wanted.into_iter().map(|(topic, partitions)| (topic, partitions.into_iter().collect())).collect();
        self.offsets_at(context, &wanted, LATEST).await
    }
}

/// Returns the broker with its answer.
async fn ask_for_groups(
    context: &BrokerContext,
    broker: i32,
    identity: &Identity,
) -> (i32, Option<ListGroupsResponse>) {
    let request = ListGroupsRequest::default();
    let answer =
        tokio::time::timeout(TIMEOUT, context.relay(broker, identity, &request, LIST_GROUPS_VERSION)).await;
    let answer = answer
        .map_err(|error| error.to_string())
        .and_then(|answer| answer.map_err(|error| error.to_string()));
    (
        broker,
        answer.inspect_err(|error| tracing::debug!(broker, %error, "cannot list a broker's groups")).ok(),
    )
}

/// Who coordinates a group: the leader of its partition of the offsets topic.
fn coordinator(context: &BrokerContext, id: &str) -> Option<i32> {
    let index = usize::try_from(context.groups.partition_of(id)?).ok()?;
    let image = context.image.current();
    Some(image.topic_by_name(CONSUMER_OFFSETS)?.partitions.get(index)?.leader?.0)
}

/// `GET /groups/{id}?page=&size=`: its members, and a page of the partitions that it has committed in.
pub(crate) async fn describe(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Answer {
    let page = parameters.page()?;
    let access = caller.access(&console.node);
    check_id(&id)?;
    access.group(Operation::Describe, &id).map_err(ApiError::plain)?;
    let context = console.context()?;
    let (found, _) = console.listed_groups(context, &caller, |group| *group.id == *id).await;
    let listed = found.into_iter().next().ok_or_else(|| {
        ApiError::not_found(ErrorCode::GroupIdNotFound, format!("group \"{id}\" does not exist"))
    })?;
    let mut details =
        group_details::details(&console.peers, context, std::slice::from_ref(&listed), ASSIGNED_MAX).await;
    let (mut detail, image) = (details.remove(&listed.id).unwrap_or_default(), context.image.current());
    detail.keep_existing(&image);
    let readers = detail.readers();
    let seen = |topic: &Text| access.sees_topic(Operation::Describe, topic);
    let committed = detail.committed.as_ref();
    // Also lists partitions that members read without having committed anything.
    let partitions: BTreeSet<&(Text, i32)> =
        committed.into_iter().flat_map(BTreeMap::keys).chain(readers.keys()).collect();
    let ends = console.ends(context, partitions.iter().copied()).await;
    let (mut lag, mut committed_in) = (0, 0);
    let mut rows = Vec::new();
    for key in partitions.into_iter().filter(|(topic, _)| seen(topic)) {
        let end = ends.get(key).copied();
        let committed = committed.and_then(|committed| committed.get(key));
        let behind = committed.and_then(|committed| committed.lag(end));
        lag += behind.unwrap_or(0);
        committed_in += usize::from(committed.is_some());
        rows.push((key, committed, end, behind));
    }
    let (rows, page) = page.cut(rows);
    let mut offsets: Vec<Value> = Vec::new();
    for (key, committed, end, behind) in rows {
        offsets.push(json!({
            "topic": &*key.0,
            "partition": key.1,
            "committed": committed.map(|committed| committed.offset),
            "metadata": committed.map(|committed| &*committed.metadata),
            "end": end,
            "lag": behind,
            "member": readers.get(key).map(|members| members.join(", ")),
        }));
    }
    let dead_letter_topic = Some(dead_letter_topic(&image, &id))
        .filter(|topic| listed.kind.eq_ignore_ascii_case("share") && !topic.is_empty())
        .filter(|topic| access.sees_topic(Operation::Describe, topic));
    Ok(Json(json!({
        "id": &*listed.id,
        "type": listed.kind.to_lowercase(),
        "protocol": &*listed.protocol,
        "state": &*listed.state,
        "coordinator": listed.coordinator,
        "assignor": detail.assignor,
        "members": detail.members.as_ref().map(|members| {
            members.iter().map(|member| member.shown(&seen)).collect::<Vec<_>>()
        }),
        "lag": detail.committed.as_ref().map(|_| lag),
        "committed_in": detail.committed.as_ref().map(|_| committed_in),
        "dead_letter_topic": dead_letter_topic,
        "offsets": offsets,
        "page": page,
        "may_delete": access.sees(Operation::Delete, Resource::Group, &id),
    })))
}

fn check_id(id: &str) -> Result<(), ApiError> {
    if id.len() > ID_BYTES_MAX {
        return Err(ApiError::invalid(format!("a group id can have at most {ID_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// `DELETE /groups/{id}`: a group without members, with its offsets.
pub(crate) async fn delete(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    check_id(&id)?;
    caller.access(&console.node).group(Operation::Delete, &id).map_err(ApiError::plain)?;
    let context = console.context()?;
    if context.groups.partition_of(&id).is_none() {
        // Nobody has ever committed or joined: there is not even a place for groups.
        return Err(ApiError::not_found(
            ErrorCode::GroupIdNotFound,
            format!("group \"{id}\" does not exist"),
        ));
    }
    let broker =
        coordinator(context, &id).ok_or_else(|| ApiError::plain(ErrorCode::CoordinatorNotAvailable))?;
    let request = DeleteGroupsRequest { groups_names: vec![Text::from(id.as_str())] };
    let answer = console.peers.call(context, broker, &request, DELETE_GROUPS_VERSION).await?;
    let code = answer.results.first().map_or(-1, |result| result.error_code);
    match ErrorCode::from_code(code) {
        _ if code == 0 => Ok(Json(json!({}))),
        ErrorCode::NonEmptyGroup => Err(ApiError::of_code(
            ErrorCode::NonEmptyGroup,
            format!("group \"{id}\" still has members: stop its consumers first"),
        )),
        code => Err(ApiError::of_code(code, format!("cannot delete group \"{id}\": {}", code.name()))),
    }
}

/// Details by group.
pub(crate) type Details = HashMap<Text, Detail>;
