//! An object that borrows its keys and values, so that encoding it copies each only once.

use core::fmt::Write as _;
use std::borrow::Cow;

use super::{Members, Object, Value, utf16_order, write_list, write_string};
use crate::format::digest::TaggedDigest;

/// Enough for an entry, and for the body of a write with some metadata.
const MEMBERS_USUAL: usize = 20;

/// Members with distinct keys, in any order.
#[derive(Clone, Debug)]
pub struct ObjectView<'a>(Vec<(&'a str, ValueView<'a>)>);

/// A value of an [`ObjectView`].
#[derive(Clone, Debug)]
pub enum ValueView<'a> {
    /// A digest in its text form.
    Digest(TaggedDigest),
    /// An object that exists already.
    Object(&'a Object),
    /// A string.
    Text(Cow<'a, str>),
    /// Any other value.
    Value(Value),
    /// A nested view.
    View(ObjectView<'a>),
}

impl<'a> ObjectView<'a> {
    /// Creates a view without members.
    pub fn new() -> Self {
        Self(Vec::with_capacity(MEMBERS_USUAL))
    }

    /// Adds a member, whose key must be new.
    #[must_use]
    pub fn with(mut self, key: &'a str, value: impl Into<ValueView<'a>>) -> Self {
        self.0.push((key, value.into()));
        self
    }

    /// Adds a member if `value` is `Some`.
    #[must_use]
    pub fn with_some(self, key: &'a str, value: Option<impl Into<ValueView<'a>>>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    /// Removes the members with these keys.
    #[must_use]
    pub fn without(mut self, keys: &[&str]) -> Self {
        self.0.retain(|(key, _)| !keys.contains(key));
        self
    }

    /// Appends the canonical form.
    pub fn write(&mut self, out: &mut String) {
        self.sort();
        write_list(&mut self.0, ('{', '}'), out, |(key, value), out| {
            write_string(key, out);
            out.push(':');
            value.write(out);
        });
    }

    /// Copies the members into an object.
    pub fn into_object(mut self) -> Object {
        self.sort();
        let members = self.0.into_iter();
        let owned = members.map(|(key, value)| (key.to_owned(), value.into_value()));
        Object(Members::Plain(owned.collect()))
    }

    /// The stable sort only merges runs that are in order already.
    fn sort(&mut self) {
        self.0
            .sort_by(|(left, _), (right, _)| utf16_order(left, right));
        debug_assert!(
            self.0
                .array_windows()
                .all(|[left, right]| left.0 != right.0),
            "keys are distinct"
        );
    }
}

impl Default for ObjectView<'_> {
    fn default() -> Self {
        Self::new()
    }
}

impl ValueView<'_> {
    pub(crate) fn write(&mut self, out: &mut String) {
        match self {
            // Its text needs no escape, and a string takes any text.
            Self::Digest(digest) => _ = write!(out, "\"{digest}\""),
            Self::Object(object) => object.write(out),
            Self::Text(text) => write_string(text, out),
            Self::Value(value) => value.write(out),
            Self::View(view) => view.write(out),
        }
    }

    fn into_value(self) -> Value {
        match self {
            Self::Digest(digest) => digest.to_string().into(),
            Self::Object(object) => object.clone().into(),
            Self::Text(text) => text.into_owned().into(),
            Self::Value(value) => value,
            Self::View(view) => view.into_object().into(),
        }
    }
}

impl From<TaggedDigest> for ValueView<'_> {
    fn from(digest: TaggedDigest) -> Self {
        Self::Digest(digest)
    }
}

impl<'a> From<&'a Object> for ValueView<'a> {
    fn from(object: &'a Object) -> Self {
        Self::Object(object)
    }
}

impl<'a> From<&'a str> for ValueView<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for ValueView<'_> {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<Value> for ValueView<'_> {
    fn from(value: Value) -> Self {
        Self::Value(value)
    }
}

impl<'a> From<ObjectView<'a>> for ValueView<'a> {
    fn from(view: ObjectView<'a>) -> Self {
        Self::View(view)
    }
}
