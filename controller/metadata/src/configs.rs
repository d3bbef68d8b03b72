//! The settings of all resources. They are divided into reference-counted shards, so a change copies only its shard and its
//! resource: a cluster may have very many topics with their own settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::image::{ConfigResource, SHARDS, name_shard};

/// Values by name.
type Values = Arc<BTreeMap<String, String>>;

/// Memory for a resource with settings and for one setting, beside their texts: estimates.
const RESOURCE_BYTES: usize = 256;
const VALUE_BYTES: usize = 128;

/// Estimates the memory for the settings of a resource. Its name counts for each setting, because each record in a snapshot repeats it.
pub(crate) fn bytes_of(resource: &str, values: &BTreeMap<String, String>) -> usize {
    if values.is_empty() {
        return 0;
    }
    RESOURCE_BYTES + values.iter().map(|(name, value)| setting_bytes(resource, name, value)).sum::<usize>()
}

fn setting_bytes(resource: &str, name: &str, value: &str) -> usize {
    VALUE_BYTES + resource.len() + name.len() + value.len()
}

/// The configs of all resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Configs {
    shards: Vec<Arc<BTreeMap<Arc<ConfigResource>, Values>>>,
    /// Derived: [`bytes_of`] all resources of a kind.
    bytes: BTreeMap<i32, usize>,
}

impl Default for Configs {
    fn default() -> Self {
        Self { shards: vec![Arc::default(); SHARDS], bytes: BTreeMap::new() }
    }
}

impl Configs {
    /// What is set on a resource.
    pub(crate) fn get(&self, resource: &ConfigResource) -> Option<&BTreeMap<String, String>> {
        self.shards[name_shard(&resource.name)].get(resource).map(|values| &**values)
    }

    /// All resources, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &BTreeMap<String, String>)> {
        self.shards.iter().flat_map(|shard| shard.iter()).map(|(resource, values)| (&**resource, &**values))
    }

    /// Names of the resources of a kind, in order.
    pub(crate) fn names(&self, kind: i32) -> Vec<&str> {
        let from = ConfigResource { kind, name: String::new() };
        let of_kind = self.shards.iter().flat_map(|shard| {
            shard
                .range::<ConfigResource, _>(&from..)
                .map(|(resource, _)| resource)
                .take_while(|resource| resource.kind == kind)
        });
        let mut names: Vec<&str> = of_kind.map(|resource| resource.name.as_str()).collect();
        names.sort_unstable();
        names
    }

    /// Estimates the memory for all settings of a kind of resource.
    pub(crate) fn bytes(&self, kind: i32) -> usize {
        self.bytes.get(&kind).copied().unwrap_or(0)
    }

    /// The part of [`bytes_of`] a resource that can change with one setting. Tiered storage keeps a setting for each topic in a single
    /// resource, so a change must not look at the others.
    fn bytes_at(&self, resource: &ConfigResource, name: &str) -> usize {
        self.get(resource).map_or(0, |values| {
            RESOURCE_BYTES + values.get(name).map_or(0, |value| setting_bytes(&resource.name, name, value))
        })
    }

    fn weigh(&mut self, resource: &ConfigResource, before: usize, after: usize) {
        let all = self.bytes(resource.kind) - before + after;
        if all == 0 {
            self.bytes.remove(&resource.kind);
        } else {
            self.bytes.insert(resource.kind, all);
        }
    }

    /// Sets one value, or removes it. A resource without values is not there.
    pub(crate) fn set(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        let before = self.bytes_at(resource, name);
        self.put(resource, name, value);
        self.weigh(resource, before, self.bytes_at(resource, name));
    }

    fn put(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        let shard = Arc::make_mut(&mut self.shards[name_shard(&resource.name)]);
        let Some(value) = value else {
            let Some(values) = shard.get_mut(resource) else { return };
            Arc::make_mut(values).remove(name);
            if values.is_empty() {
                shard.remove(resource);
            }
            return;
        };
        // A key that is there already is shared, not copied.
        match shard.get_mut(resource) {
            Some(values) => drop(Arc::make_mut(values).insert(name.to_owned(), value.to_owned())),
            None => {
                let values = BTreeMap::from([(name.to_owned(), value.to_owned())]);
                shard.insert(Arc::new(resource.clone()), Arc::new(values));
            }
        }
    }

    /// Removes all that is set on a resource.
    pub(crate) fn remove(&mut self, resource: &ConfigResource) {
        if let Some(values) = self.get(resource) {
            let before = bytes_of(&resource.name, values);
            Arc::make_mut(&mut self.shards[name_shard(&resource.name)]).remove(resource);
            self.weigh(resource, before, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_proto::metadata::ResourceType;

    use super::*;

    /// This would take many minutes if each change looked at all settings of its resource.
    #[test]
    fn a_resource_can_have_very_many_settings() {
        let (mut configs, resource) = (Configs::default(), ConfigResource::new(ResourceType::Tier, "all"));
        for number in 0..200_000 {
            configs.set(&resource, &number.to_string(), Some(""));
        }
        assert_eq!(
            configs.get(&resource).map(|values| bytes_of("all", values)),
            Some(configs.bytes(resource.kind))
        );
    }

    #[test]
    fn the_estimate_is_what_is_there_however_it_came_about() {
        let mut configs = Configs::default();
        let group = i32::from(ResourceType::Group);
        for step in 0..200_usize {
            let resource = ConfigResource::new(ResourceType::Group, ["a", "bb", "ccc"][step % 3]);
            match step % 7 {
                0 => configs.remove(&resource),
                1 => configs.set(&resource, "x", None),
                _ => configs.set(&resource, ["x", "yy"][step % 2], Some(&"v".repeat(step))),
            }
            let there: usize =
                configs.iter().map(|(resource, values)| bytes_of(&resource.name, values)).sum();
            assert_eq!((configs.bytes(group), configs.bytes(group + 1)), (there, 0));
        }
        for name in ["a", "bb", "ccc"] {
            configs.remove(&ConfigResource::new(ResourceType::Group, name));
        }
        assert_eq!(configs, Configs::default());
    }
}
