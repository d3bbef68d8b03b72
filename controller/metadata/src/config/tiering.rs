//! The settings of a topic for tiered storage, and what they must satisfy together (KIP-405, KIP-950, KIP-1241).

use std::collections::BTreeMap;

use super::node::get_bool;
use crate::tier::{ENABLE, is_enabled};

/// The name of the setting, for topics and for brokers.
pub const UPLOAD_INTERVAL: &str = "ottla.tier.upload.interval.ms";
/// `local.retention.*` with this value is the same as `retention.*`.
const SAME_AS_WHOLE: i64 = -2;
/// `retention.*` and `local.retention.*` with this value have no limit. `remote.copy.lag.*` with it is the same as `local.retention.*`.
const UNLIMITED: i64 = -1;

/// The limits of a topic in one unit, milliseconds or bytes. -1 means none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierLimits {
    /// `retention.*`.
    pub retention: i64,
    /// `local.retention.*`.
    pub local_retention: i64,
    /// `remote.copy.lag.*`.
    pub copy_lag: i64,
}

impl TierLimits {
    /// Reads the limits with a unit (`ms` or `bytes`), and resolves those that refer to others.
    pub(super) fn read(unit: &str, number: impl Fn(&str) -> i64) -> Self {
        let retention = number(&format!("retention.{unit}")).max(UNLIMITED);
        let local_retention = match number(&format!("local.retention.{unit}")) {
            SAME_AS_WHOLE => retention,
            own => own,
        };
        let copy_lag = match number(&format!("remote.copy.lag.{unit}")) {
            UNLIMITED => local_retention,
            own => own,
        };
        Self { retention, local_retention, copy_lag }
    }
}

/// Checks the new settings of a topic. `value` gives a setting, or the default that applies.
pub(super) fn validate(
    properties: &BTreeMap<String, String>,
    (old, new): (&BTreeMap<String, String>, &BTreeMap<String, String>),
    value: impl Fn(&str) -> String,
) -> Result<(), String> {
    let is_true = |name: &str| value(name).eq_ignore_ascii_case("true");
    if !is_enabled(new) {
        if is_enabled(old) && !is_true("remote.log.delete.on.disable") {
            return Err(format!(
                "turning off {ENABLE} deletes the records in tiered storage: confirm that with \
                 remote.log.delete.on.disable=true, or keep them and stop uploads with remote.log.copy.disable=true"
            ));
        }
        return Ok(());
    }
    if !is_enabled(old) && !get_bool(properties, "remote.log.storage.system.enable") {
        return Err(format!("{ENABLE} needs remote.log.storage.system.enable=true on all nodes"));
    }
    if value("cleanup.policy").split(',').any(|policy| policy.trim() == "compact") {
        return Err(format!("a compacted topic cannot use tiered storage ({ENABLE})"));
    }
    for unit in ["ms", "bytes"] {
        let TierLimits { retention, local_retention, copy_lag } =
            TierLimits::read(unit, |name| value(name).parse().unwrap_or(UNLIMITED));
        let (whole, local) = (format!("retention.{unit}"), format!("local.retention.{unit}"));
        if retention != UNLIMITED && (local_retention == UNLIMITED || local_retention > retention) {
            return Err(format!("{local} ({local_retention}) must not keep more than {whole} ({retention})"));
        }
        if is_true("remote.log.copy.disable") && local_retention != retention {
            return Err(format!(
                "with remote.log.copy.disable=true, {local} must be -2 or the same as {whole}"
            ));
        }
        if local_retention != UNLIMITED && copy_lag > local_retention {
            return Err(format!(
                "remote.copy.lag.{unit} ({copy_lag}) must not be greater than {local} ({local_retention})"
            ));
        }
    }
    Ok(())
}
