//! Types for the numbers that are easy to mix up. With them, the compiler refuses a leader epoch in place of a broker's id.
//!
//! Wire messages, protobuf messages and files hold plain numbers: convert where they begin. `Debug` and `Display` both print the
//! plain number, so a list of brokers reads `[1, 2, 3]` in a log line.
#![warn(missing_docs)]

use std::fmt;
use std::ops::{Add, Sub};

macro_rules! number {
    ($(#[$doc:meta] $name:ident($inner:ty);)*) => {$(
        #[$doc]
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);

        impl From<$inner> for $name {
            #[inline]
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }

        impl From<$name> for $inner {
            #[inline]
            fn from(value: $name) -> Self {
                value.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    )*};
}

number! {
    /// A broker's node id.
    BrokerId(i32);
    /// One registration of a broker: the log index of its record.
    BrokerEpoch(i64);
    /// Rises with every change of a partition's leader.
    LeaderEpoch(i32);
    /// Rises with every change of a partition.
    PartitionEpoch(i32);
    /// The place of a record in a partition.
    Offset(i64);
}

impl BrokerId {
    /// No broker, for example as the leader of a partition that has none.
    pub const NONE: Self = Self(-1);

    /// Whether this names a broker. Clients may send any negative number for [`Self::NONE`].
    #[inline]
    pub const fn is_known(self) -> bool {
        self.0 >= 0
    }

    /// The broker that a resource is named after. Only the plain number is its name: `01` and `+1` would be further resources.
    pub fn named(name: &str) -> Option<Self> {
        let id: i32 = name.parse().ok()?;
        (id.to_string() == name).then_some(Self(id))
    }
}

impl BrokerEpoch {
    /// The registration is not known. It is lower than every real epoch.
    pub const UNKNOWN: Self = Self(-1);
}

impl LeaderEpoch {
    /// The epoch is not known, or a request does not name one. It is lower than every real epoch.
    pub const UNKNOWN: Self = Self(-1);

    /// The epoch that follows this one.
    #[must_use]
    #[inline]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Whether this is a real epoch. Clients may send any negative number for [`Self::UNKNOWN`].
    #[inline]
    pub const fn is_known(self) -> bool {
        self.0 >= 0
    }
}

impl Offset {
    /// The first offset of a new partition.
    pub const ZERO: Self = Self(0);
    /// The offset is not known, or there is none. It is lower than every real offset.
    pub const UNKNOWN: Self = Self(-1);
    /// No limit: it is higher than every real offset.
    pub const MAX: Self = Self(i64::MAX);

    /// Whether this is a real offset. Clients may send any negative number for [`Self::UNKNOWN`].
    #[inline]
    pub const fn is_known(self) -> bool {
        self.0 >= 0
    }

    /// The offset that follows this one.
    #[must_use]
    #[inline]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Add<i64> for Offset {
    type Output = Self;

    #[inline]
    fn add(self, records: i64) -> Self {
        Self(self.0 + records)
    }
}

impl Sub<i64> for Offset {
    type Output = Self;

    #[inline]
    fn sub(self, records: i64) -> Self {
        Self(self.0 - records)
    }
}

/// The distance between two offsets.
impl Sub for Offset {
    type Output = i64;

    #[inline]
    fn sub(self, earlier: Self) -> i64 {
        self.0 - earlier.0
    }
}
