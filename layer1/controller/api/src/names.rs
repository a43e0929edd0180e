//! Text forms of closed enums: what stands on the wire is what people read.

/// `Display` by the type's `as_str`.
macro_rules! display_as_str {
    ($name:ident) => {
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

/// A closed enum of lower-case texts: `as_str`, `Display`, `FromStr`, serde and the list of all.
macro_rules! text_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$vdoc:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[derive(schemars::JsonSchema)]
        pub enum $name {
            // Without a title, schemars would list the variants that have no doc comment first.
            $($(#[$vdoc])* #[serde(rename = $text)] #[schemars(title = $text)] $variant,)*
        }

        impl $name {
            /// All values, in the order in which error texts list them.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The text on the wire.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        crate::names::display_as_str!($name);

        impl std::str::FromStr for $name {
            type Err = crate::names::UnknownName;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match text {
                    $($text => Ok(Self::$variant),)*
                    _ => Err(crate::names::UnknownName { text: text.to_owned(), kind: stringify!($name) }),
                }
            }
        }
    };
}

pub(crate) use {display_as_str, text_enum};

/// A text that names no value of a closed list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {kind}")]
pub struct UnknownName {
    pub text: String,
    /// The list it is not part of.
    pub kind: &'static str,
}
