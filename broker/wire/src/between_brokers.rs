//! Requests that Ottla's brokers send to each other, and that Kafka does not have.
//!
//! They use the same connections as replication, with request header 1 and response header 0. Their keys are far above Kafka's, and
//! ApiVersions does not list them. A broker that does not know one closes the connection.

use bytes::Bytes;
use uuid::Uuid;

use crate::decode::{Decoded, Decoder};
use crate::encode::{Encoded, Encoder};
use crate::text::Text;

/// The only version of all these requests.
pub const VERSION: i16 = 0;

/// A request or response of this module.
pub trait Body: Sized {
    /// Appends its fields.
    fn write(&self, encoder: &mut Encoder) -> Encoded;
    /// Reads its fields.
    fn read(decoder: &mut Decoder) -> Decoded<Self>;
}

/// A request of this module.
pub trait BrokerRequest: Body {
    /// Its API key.
    const KEY: i16;
}

/// A whole request, with its length in front.
pub fn request_frame<R: BrokerRequest>(correlation_id: i32, client_id: &str, request: &R) -> Encoded<Bytes> {
    let mut encoder = Encoder::new();
    encoder.i32(0);
    encoder.i16(R::KEY);
    encoder.i16(VERSION);
    encoder.i32(correlation_id);
    encoder.text(client_id, false)?;
    request.write(&mut encoder)?;
    Ok(crate::encode::finish_frame(encoder)?.into_bytes())
}

/// A whole response, with its length in front.
pub fn response_frame(correlation_id: i32, response: &impl Body) -> Encoded<crate::encode::Segments> {
    let mut encoder = Encoder::new();
    encoder.i32(0);
    encoder.i32(correlation_id);
    response.write(&mut encoder)?;
    crate::encode::finish_frame(encoder)
}

macro_rules! fixed {
    ($($kind:ty => $method:ident,)*) => {$(
        impl Body for $kind {
            fn write(&self, encoder: &mut Encoder) -> Encoded {
                encoder.$method(*self);
                Ok(())
            }

            fn read(decoder: &mut Decoder) -> Decoded<Self> {
                decoder.$method()
            }
        }
    )*};
}

fixed! { i16 => i16, i32 => i32, u32 => u32, i64 => i64, Uuid => uuid, }

impl Body for Text {
    fn write(&self, encoder: &mut Encoder) -> Encoded {
        encoder.text(self, false)
    }

    fn read(decoder: &mut Decoder) -> Decoded<Self> {
        decoder.text(false)
    }
}

impl Body for Bytes {
    fn write(&self, encoder: &mut Encoder) -> Encoded {
        encoder.bytes(self, false)
    }

    fn read(decoder: &mut Decoder) -> Decoded<Self> {
        decoder.bytes(false)
    }
}

/// Structs whose fields are written one after the other.
macro_rules! bodies {
    ($($(#[$doc:meta])* $name:ident $(= $key:literal)? { $($(#[$field_doc:meta])* $field:ident: $kind:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $kind,)* }

        impl Body for $name {
            fn write(&self, encoder: &mut Encoder) -> Encoded {
                $(self.$field.write(encoder)?;)*
                Ok(())
            }

            fn read(decoder: &mut Decoder) -> Decoded<Self> {
                Ok(Self { $($field: Body::read(decoder)?,)* })
            }
        }

        $(impl BrokerRequest for $name { const KEY: i16 = $key; })?
    )*};
}

bodies! {
    /// A client that the sending broker has authenticated.
    Sender {
        /// `type:name`.
        principal: Text,
        /// Its IP address.
        host: Text,
    }

    /// A Kafka request in the name of a client. The response is that of the Kafka request.
    Relay = 31_000 {
        /// Whose ACLs and quotas count.
        sender: Sender,
        /// Of the Kafka request.
        api_key: i16,
        /// Of the Kafka request.
        api_version: i16,
        /// The Kafka request without its header.
        body: Bytes,
    }

    /// Asks the leader of `_schemas` for committed records.
    ReadSchemas = 31_001 {
        /// The topic that the earlier records came from.
        topic_id: Uuid,
        /// The first offset that the sender does not have.
        offset: i64,
        /// Leader epoch of the batch before that offset; -1: there is none.
        last_epoch: i32,
    }

    /// The response to [`ReadSchemas`].
    SchemaRecords {
        /// `OFFSET_OUT_OF_RANGE`: the sender has records that the log does not have, and must start again.
        error_code: i16,
        /// Everything that was committed before the request is below this offset.
        high_watermark: i64,
        /// Batches; the last one can be incomplete.
        records: Bytes,
    }

    /// Passes an HTTP request that changes the schema registry on to the leader of `_schemas`.
    ChangeSchemas = 31_002 {
        /// Whose ACLs count.
        sender: Sender,
        /// Of the HTTP request.
        method: Text,
        /// Its path and query.
        target: Text,
        /// Its body.
        body: Bytes,
    }

    /// A follower asks what its leader has in tiered storage. The response is `ottla_tier::exchange::Answers`, as bytes.
    ReadTierIndexes = 31_003 {
        /// `ottla_tier::exchange::Questions`.
        questions: Bytes,
    }

    /// The response to [`ChangeSchemas`].
    SchemasChanged {
        /// An error code of the registry, or 0.
        error_code: u32,
        /// The error message, or the body of the HTTP response.
        body: Bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::header::RequestHeader;

    /// Brokers of different versions exchange these bytes.
    #[test]
    fn a_request_has_fixed_bytes() {
        let sender = Sender { principal: "U:a".into(), host: "::1".into() };
        let relay = Relay { sender, api_key: 3, api_version: 12, body: Bytes::from_static(b"x") };
        let frame = request_frame(7, "c", &relay).unwrap();
        assert_eq!(
            &frame[..],
            b"\0\0\0\x1e\x79\x18\0\0\0\0\0\x07\0\x01c\0\x03U:a\0\x03::1\0\x03\0\x0c\0\0\0\x01x"
        );
        let mut decoder = Decoder::new(frame.slice(4..));
        assert_eq!(RequestHeader::decode(&mut decoder).unwrap().api_key, Relay::KEY);
        assert_eq!(Relay::read(&mut decoder).unwrap(), relay);
    }
}
