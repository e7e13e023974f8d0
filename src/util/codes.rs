//! Enums whose variants have codes that appear in JSON and in metrics, and never change.

/// Defines such an enum with `ALL`, `as_str`, `named`, `Display` and `Serialize`. If the codes are values of
/// `reason`, their doc comments become the manual's page Reasons, so write them for operators.
macro_rules! codes {
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$($of_variant:tt)*])* $variant:ident = $code:literal,)*
        }
    ) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $(#[$attribute])*
        $visibility enum $name {
            $($(#[$($of_variant)*])* $variant,)*
        }

        impl $name {
            /// All variants, in the order of their declaration.
            pub const ALL: [Self; [$($code),*].len()] = [$(Self::$variant),*];

            /// Returns the variant with this code.
            pub fn named(code: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|it| it.as_str() == code)
            }

            /// Returns the code.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $code,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        #[cfg(test)]
        impl $name {
            /// Returns each code with the doc comment of its variant, for the manual.
            #[allow(dead_code)]
            pub(crate) fn documented() -> Vec<(&'static str, String)> {
                vec![$((
                    $code,
                    concat!($($crate::util::codes::doc_line!($($of_variant)*)),*).trim().into(),
                )),*]
            }
        }

        #[cfg(test)]
        impl PartialEq<&str> for $name {
            fn eq(&self, code: &&str) -> bool {
                self.as_str() == *code
            }
        }
    };
}

pub(crate) use codes;

/// Returns the text of a `doc` attribute, and an empty text for any other attribute.
#[cfg(test)]
macro_rules! doc_line {
    (doc = $text:literal) => {
        $text
    };
    ($($other:tt)*) => {
        ""
    };
}

#[cfg(test)]
pub(crate) use doc_line;
