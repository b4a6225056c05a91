//! A typed field, and the types that it can have.

use std::fmt;
use std::marker::PhantomData;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::time::Micros;
use serde_json::{Map, Value as JsonValue};

use crate::value::label::Label;

/// The name and the type of a field.
#[derive(Clone, Copy, Debug)]
pub struct Field<T> {
    name: &'static str,
    value_type: PhantomData<T>,
}

/// The type of a field, which decides how its stored value is read.
pub trait FieldType: Copy {
    /// The result of reading.
    type Output<'v>;

    /// Returns the value, unless it does not fit the type.
    fn read(value: &Value) -> Option<Self::Output<'_>>;
}

/// A type of field to which a `V` can be written.
pub trait Accepts<V>: FieldType {
    /// Converts the value.
    fn encode(value: V) -> JsonValue;
}

impl<T: FieldType> Field<T> {
    /// Declares a field. A name such as `tokens.input` is a member of another field.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            value_type: PhantomData,
        }
    }

    /// Returns the stored name.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Returns the same field, with any string as its value.
    pub const fn text(self) -> Field<Text> {
        Field::new(self.name)
    }

    /// Returns the same field, with any JSON as its value.
    pub const fn raw(self) -> Field<Json> {
        Field::new(self.name)
    }

    /// Returns the field's value, unless it is absent or does not fit the type.
    pub fn read(self, fields: &Object) -> Option<T::Output<'_>> {
        T::read(value_at(fields, self.name)?)
    }

    /// Sets the field in a JSON object.
    pub fn write<V>(self, fields: &mut Map<String, JsonValue>, value: V)
    where
        T: Accepts<V>,
    {
        insert_at(fields, self.name, T::encode(value));
    }
}

impl<T> fmt::Display for Field<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

/// Looks up a dotted path such as `tokens.output` or `guardrails.0.verdict`. Null counts as absent.
pub fn value_at<'o>(fields: &'o Object, path: &str) -> Option<&'o Value> {
    let nested = || {
        let mut parts = path.split('.');
        let first = fields.get(parts.next()?)?;
        parts.try_fold(first, |value, part| match value {
            Value::Object(members) => members.get(part),
            Value::Array(items) => items.get(part.parse::<usize>().ok()?),
            _ => None,
        })
    };
    let value = fields.get(path).or_else(nested);
    value.filter(|value| **value != Value::Null)
}

fn insert_at(fields: &mut Map<String, JsonValue>, path: &str, value: JsonValue) {
    let Some((name, rest)) = path.split_once('.') else {
        fields.insert(path.to_owned(), value);
        return;
    };

    let mut members = match fields.remove(name) {
        Some(JsonValue::Object(members)) => members,
        _ => Map::new(),
    };
    insert_at(&mut members, rest, value);
    fields.insert(name.to_owned(), members.into());
}

macro_rules! field_types {
    ($($(#[$doc:meta])* $name:ident -> $output:ty = $read:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        #[non_exhaustive]
        pub struct $name;

        impl FieldType for $name {
            type Output<'v> = $output;

            fn read(value: &Value) -> Option<Self::Output<'_>> {
                $read(value)
            }
        }
    )*};
}

field_types! {
    /// An integer that is not negative.
    Count -> u64 = Value::as_u64;
    /// A finite number. The ledger stores fractions as strings.
    Decimal -> f64 = read_decimal;
    /// `true` or `false`.
    Flag -> bool = Value::as_bool;
    /// Any value.
    Json -> &'v Value = Some;
    /// A result that compares by value.
    Labelled -> Label<'v> = read_label;
    /// A list of any values.
    List -> &'v [Value] = Value::as_array;
    /// A string. A name is read in its stored spelling.
    Text -> &'v str = Value::as_str;
    /// A point in time.
    Time -> Micros = read_time;
}

fn read_decimal(value: &Value) -> Option<f64> {
    let number: f64 = match value {
        Value::Int(integer) => JsonValue::from(*integer).as_f64()?,
        other => other.as_str()?.parse().ok()?,
    };
    number.is_finite().then_some(number)
}

/// A blank text is an empty cell, and no result.
fn read_label(value: &Value) -> Option<Label<'_>> {
    Some(Label::from_value(value)).filter(|label| !label.as_str().trim().is_empty())
}

fn read_time(value: &Value) -> Option<Micros> {
    Micros::parse_typed(value.as_str()?).ok()
}

macro_rules! accepts {
    ($name:ident: $($value:ty),*) => {$(
        impl Accepts<$value> for $name {
            fn encode(value: $value) -> JsonValue {
                value.into()
            }
        }
    )*};
}

accepts!(Count: u16, u32, u64, usize);
accepts!(Decimal: f64, u32, u64);
accepts!(Flag: bool);

impl<V: Into<JsonValue>> Accepts<V> for Json {
    fn encode(value: V) -> JsonValue {
        value.into()
    }
}

impl<V: Into<JsonValue>> Accepts<V> for Labelled {
    fn encode(value: V) -> JsonValue {
        value.into()
    }
}

impl<V: IntoIterator<Item: Into<JsonValue>>> Accepts<V> for List {
    fn encode(value: V) -> JsonValue {
        value.into_iter().collect()
    }
}

impl<V: Into<String>> Accepts<V> for Text {
    fn encode(value: V) -> JsonValue {
        JsonValue::String(value.into())
    }
}

impl Accepts<Micros> for Time {
    fn encode(value: Micros) -> JsonValue {
        value.to_string().into()
    }
}
