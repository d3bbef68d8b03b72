//! The numbers of the fields in `google/protobuf/descriptor.proto`.

/// The field that holds the options of a declaration, and the message that lists the possible ones.
#[derive(Clone, Copy)]
pub(super) struct OptionsTag(pub i32, pub &'static str);

/// Of every declaration.
pub(super) const NAME: i32 = 1;

// The values of `FIELD_TYPE` that are not scalars.
pub(super) const TYPE_GROUP: i32 = 10;
pub(super) const TYPE_MESSAGE: i32 = 11;
pub(super) const TYPE_ENUM: i32 = 14;

pub(super) const FILE_PACKAGE: i32 = 2;
pub(super) const FILE_DEPENDENCY: i32 = 3;
pub(super) const FILE_MESSAGE: i32 = 4;
pub(super) const FILE_ENUM: i32 = 5;
pub(super) const FILE_SERVICE: i32 = 6;
pub(super) const FILE_EXTENSION: i32 = 7;
pub(super) const FILE_PUBLIC_DEPENDENCY: i32 = 10;
pub(super) const FILE_WEAK_DEPENDENCY: i32 = 11;
pub(super) const FILE_SYNTAX: i32 = 12;
pub(super) const FILE_OPTIONS: OptionsTag = OptionsTag(8, "google.protobuf.FileOptions");

pub(super) const MESSAGE_FIELD: i32 = 2;
pub(super) const MESSAGE_MESSAGE: i32 = 3;
pub(super) const MESSAGE_ENUM: i32 = 4;
pub(super) const MESSAGE_EXTENSION_RANGE: i32 = 5;
pub(super) const MESSAGE_EXTENSION: i32 = 6;
pub(super) const MESSAGE_ONEOF: i32 = 8;
pub(super) const MESSAGE_RESERVED_RANGE: i32 = 9;
pub(super) const MESSAGE_RESERVED_NAME: i32 = 10;
pub(super) const MESSAGE_OPTIONS: OptionsTag = OptionsTag(7, "google.protobuf.MessageOptions");

pub(super) const RANGE_START: i32 = 1;
pub(super) const RANGE_END: i32 = 2;
pub(super) const RANGE_OPTIONS: OptionsTag = OptionsTag(3, "google.protobuf.ExtensionRangeOptions");

pub(super) const FIELD_EXTENDEE: i32 = 2;
pub(super) const FIELD_NUMBER: i32 = 3;
pub(super) const FIELD_LABEL: i32 = 4;
pub(super) const FIELD_TYPE: i32 = 5;
pub(super) const FIELD_TYPE_NAME: i32 = 6;
pub(super) const FIELD_DEFAULT: i32 = 7;
pub(super) const FIELD_ONEOF_INDEX: i32 = 9;
pub(super) const FIELD_JSON_NAME: i32 = 10;
pub(super) const FIELD_PROTO3_OPTIONAL: i32 = 17;
pub(super) const FIELD_OPTIONS: OptionsTag = OptionsTag(8, "google.protobuf.FieldOptions");

pub(super) const ONEOF_OPTIONS: OptionsTag = OptionsTag(2, "google.protobuf.OneofOptions");

pub(super) const ENUM_CONSTANT: i32 = 2;
pub(super) const ENUM_RESERVED_RANGE: i32 = 4;
pub(super) const ENUM_RESERVED_NAME: i32 = 5;
pub(super) const ENUM_OPTIONS: OptionsTag = OptionsTag(3, "google.protobuf.EnumOptions");

pub(super) const CONSTANT_NUMBER: i32 = 2;
pub(super) const CONSTANT_OPTIONS: OptionsTag = OptionsTag(3, "google.protobuf.EnumValueOptions");

pub(super) const SERVICE_METHOD: i32 = 2;
pub(super) const SERVICE_OPTIONS: OptionsTag = OptionsTag(3, "google.protobuf.ServiceOptions");

pub(super) const METHOD_INPUT: i32 = 2;
pub(super) const METHOD_OUTPUT: i32 = 3;
pub(super) const METHOD_CLIENT_STREAMING: i32 = 5;
pub(super) const METHOD_SERVER_STREAMING: i32 = 6;
pub(super) const METHOD_OPTIONS: OptionsTag = OptionsTag(4, "google.protobuf.MethodOptions");
