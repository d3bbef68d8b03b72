//! A `.proto` file as it was written, less its comments. Names are not resolved here.

use indexmap::IndexMap;

/// The highest number of a field, which `max` stands for in a message.
pub(super) const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

#[derive(Debug, Clone, Default)]
pub(super) struct File {
    pub syntax: Option<Syntax>,
    pub package: String,
    pub imports: Vec<(ImportKind, String)>,
    /// The options, messages, enums and extends of the file, as a message without a name.
    pub top: Message,
    pub services: Vec<Service>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

/// In the order of printing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Message {
    pub name: String,
    pub reserved: Vec<Claims>,
    pub options: Vec<Setting>,
    /// Those outside of oneofs.
    pub fields: Vec<Field>,
    pub oneofs: Vec<FieldBlock>,
    pub extension_ranges: Vec<Claims>,
    pub extends: Vec<FieldBlock>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
}

/// A `oneof`, or an `extend` with the name of the message that it extends.
#[derive(Debug, Clone, Default)]
pub(super) struct FieldBlock {
    pub name: String,
    pub options: Vec<Setting>,
    pub fields: Vec<Field>,
}

#[derive(Debug, Clone)]
pub(super) struct Field {
    pub label: Option<Label>,
    pub shape: Shape,
    pub name: String,
    pub number: i32,
    /// With `default` and `json_name`, which only look like options.
    pub options: Vec<Setting>,
}

/// With the numbers that descriptors use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

#[derive(Debug, Clone)]
pub(super) enum Shape {
    /// A scalar, an enum or a message.
    Named(String),
    Map {
        key: String,
        value: String,
    },
    Group(Box<Message>),
}

/// One `reserved` or `extensions` statement.
#[derive(Debug, Clone)]
pub(super) struct Claims {
    pub claims: Vec<Claim>,
    pub options: Vec<Setting>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    Numbers { first: i32, last: Option<i32> },
    Name(String),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Enum {
    pub name: String,
    pub reserved: Vec<Claims>,
    pub options: Vec<Setting>,
    pub constants: Vec<Constant>,
}

#[derive(Debug, Clone)]
pub(super) struct Constant {
    pub name: String,
    pub number: i32,
    pub options: Vec<Setting>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Service {
    pub name: String,
    pub options: Vec<Setting>,
    pub methods: Vec<Method>,
}

#[derive(Debug, Clone)]
pub(super) struct Method {
    pub name: String,
    pub request: Payload,
    pub response: Payload,
    pub options: Vec<Setting>,
}

#[derive(Debug, Clone)]
pub(super) struct Payload {
    pub is_stream: bool,
    pub type_name: String,
}

/// An option. Of `(unit).scale.digits = 2`, the key is `(unit)` and the path is `scale.digits`.
#[derive(Debug, Clone)]
pub(super) struct Setting {
    pub key: Key,
    pub path: Vec<Key>,
    pub value: Literal,
}

/// Names an option, or a field in its value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub name: String,
    pub is_extension: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Literal {
    /// A number, a boolean or an enum's constant, spelled as it was.
    Word(String),
    Quoted(Vec<u8>),
    Message(IndexMap<Key, Literal>),
    /// Never of lists.
    List(Vec<Literal>),
}

impl File {
    pub(super) fn is_proto3(&self) -> bool {
        self.syntax == Some(Syntax::Proto3)
    }
}

impl Syntax {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Proto2, Self::Proto3].into_iter().find(|syntax| syntax.name() == name)
    }
}

impl Label {
    pub(super) const ALL: [Self; 3] = [Self::Optional, Self::Required, Self::Repeated];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

impl Message {
    /// The message's own fields, each with the index of its oneof.
    pub(super) fn own_fields(&self) -> impl Iterator<Item = (&Field, Option<usize>)> {
        let oneofs = self.oneofs.iter().enumerate();
        let chosen =
            oneofs.flat_map(|(index, oneof)| oneof.fields.iter().map(move |field| (field, Some(index))));
        self.fields.iter().map(|field| (field, None)).chain(chosen)
    }

    /// Visits the messages within. Those that maps and groups imply come last, so that the message
    /// indexes in records count only what the text calls a message.
    pub(super) fn visit_nested<E>(&self, mut visit: impl FnMut(&Self) -> Result<(), E>) -> Result<(), E> {
        self.messages.iter().try_for_each(&mut visit)?;
        let extensions = self.extends.iter().flat_map(|extend| &extend.fields);
        self.own_fields().map(|(field, _)| field).chain(extensions).try_for_each(|field| match &field.shape {
            Shape::Named(_) => Ok(()),
            Shape::Map { key, value } => visit(&Self::map_entry(field.type_name(), key, value)),
            Shape::Group(group) => visit(group),
        })
    }

    fn map_entry(name: String, key: &str, value: &str) -> Self {
        let fields = [("key", 1, key), ("value", 2, value)].map(|(name, number, type_name)| Field {
            label: None,
            shape: Shape::Named(type_name.into()),
            name: name.into(),
            number,
            options: Vec::new(),
        });
        let options = vec![Setting::standard("map_entry", Literal::Word("true".into()))];
        Self { name, options, fields: fields.into(), ..Self::default() }
    }
}

impl Field {
    /// The name of its type, or of the message that it implies.
    pub(super) fn type_name(&self) -> String {
        match &self.shape {
            Shape::Named(name) => name.clone(),
            Shape::Map { .. } => camel_case(&format!("_{}_entry", self.name)),
            Shape::Group(group) => group.name.clone(),
        }
    }

    pub(super) fn json_name(&self) -> String {
        match standard_option(&self.options, "json_name") {
            Some(Literal::Quoted(name)) => String::from_utf8_lossy(name).into_owned(),
            _ => camel_case(&self.name),
        }
    }
}

impl Setting {
    pub(super) fn standard(name: &str, value: Literal) -> Self {
        Self { key: Key::plain(name), path: Vec::new(), value }
    }

    /// The value with the path turned into messages around it.
    pub(super) fn whole_value(&self) -> Literal {
        let wrap = |inner, key: &Key| Literal::Message([(key.clone(), inner)].into());
        self.path.iter().rev().fold(self.value.clone(), wrap)
    }
}

impl Key {
    pub(super) fn plain(name: &str) -> Self {
        Self { name: name.into(), is_extension: false }
    }

    /// How it is written within a value.
    pub(super) fn in_value(&self) -> String {
        if self.is_extension { format!("[{}]", self.name) } else { self.name.clone() }
    }

    /// Whether it is one of the options that carry the documentation and tags of data contracts.
    pub(super) fn is_confluent(&self) -> bool {
        self.is_extension && self.name.trim_start_matches('.').starts_with("confluent.")
    }
}

impl Literal {
    /// Makes a list of this and `more`: a key that is given twice names a repeated field.
    pub(super) fn append(&mut self, more: Self) {
        let items_of = |literal| if let Self::List(items) = literal { items } else { vec![literal] };
        let mut items = items_of(std::mem::replace(self, Self::List(Vec::new())));
        items.extend(items_of(more));
        *self = Self::List(items);
    }
}

pub(super) fn standard_option<'a>(options: &'a [Setting], name: &str) -> Option<&'a Literal> {
    options
        .iter()
        .find(|option| !option.key.is_extension && option.key.name == name)
        .map(|option| &option.value)
}

pub(super) fn standard_flag(options: &[Setting], name: &str) -> Option<bool> {
    standard_option(options, name).map(|value| matches!(value, Literal::Word(word) if word == "true"))
}

/// Drops each underscore and makes a capital of the letter after it.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.push_str(letters.as_str());
    }
    joined
}

pub(super) fn is_identifier(word: &str) -> bool {
    word.starts_with(|first: char| !first.is_ascii_digit())
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

pub(super) fn is_dotted_name(name: &str) -> bool {
    name.strip_prefix('.').unwrap_or(name).split('.').all(is_identifier)
}
