//! Expands the tables of the generated file.

/// Defines an enum whose variants are stored by name.
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident: $($variant:ident = $text:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = concat!("`", $text, "`")] $variant,)*
        }

        impl $name {
            /// All values, in the order of the schemas.
            pub const ALL: [Self; [$($text),*].len()] = [$(Self::$variant),*];

            /// Parses the stored name.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($text => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns the stored name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl super::types::FieldType for $name {
            type Output<'v> = Self;

            fn read(value: &candor_ledger::canonical::Value) -> Option<Self> {
                Self::parse(value.as_str()?)
            }
        }

        impl super::types::Accepts<Self> for $name {
            fn encode(value: Self) -> serde_json::Value {
                value.into()
            }
        }

        impl From<$name> for serde_json::Value {
            fn from(value: $name) -> Self {
                value.name().into()
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }

        impl PartialEq<$name> for String {
            fn eq(&self, other: &$name) -> bool {
                self == other.name()
            }
        }

        impl PartialEq<$name> for &str {
            fn eq(&self, other: &$name) -> bool {
                *self == other.name()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

/// Defines the module `field`, with a constant for each field.
macro_rules! fields {
    ($($constant:ident: $type:ident = $name:literal, $doc:literal;)*) => {
        /// The fields of records. A name has one constant, unless its meaning depends on the kind.
        pub mod field {
            $(
                #[doc = $doc]
                pub const $constant: super::Field<super::$type> = super::Field::new($name);
            )*
        }
    };
}

pub(super) use {choice, fields};
