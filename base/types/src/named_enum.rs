//! Enums whose variants have texts, such as the names that people use to select them.

/// Defines an enum together with the text of each variant.
///
/// The identifiers after the enum's name are its methods: one returns the text, and an optional one
/// finds the variant with a text. `ALL` contains the variants in their order.
///
/// ```
/// quorate_types::named! {
///     #[derive(Clone, Copy, PartialEq, Debug)]
///     pub enum Color (name, named) {
///         Red = "red",
///         Blue = "blue",
///     }
/// }
/// assert_eq!(Color::ALL.map(Color::name), ["red", "blue"]);
/// assert_eq!(Color::named("blue"), Some(Color::Blue));
/// ```
#[macro_export]
macro_rules! named {
    (
        $(#[$on_enum:meta])*
        $vis:vis enum $Enum:ident ($text:ident $(, $find:ident)?) {
            $($(#[$on_variant:meta])* $variant:ident = $value:expr,)*
        }
    ) => {
        $(#[$on_enum])*
        $vis enum $Enum {
            $($(#[$on_variant])* $variant,)*
        }

        impl $Enum {
            /// All variants, in their order.
            $vis const ALL: [$Enum; [$($value),*].len()] = [$($Enum::$variant),*];

            /// The text of this variant.
            #[must_use]
            $vis const fn $text(self) -> &'static str {
                match self {
                    $($Enum::$variant => $value,)*
                }
            }

            $(
                /// The variant with this text.
                #[must_use]
                $vis fn $find(text: &str) -> Option<$Enum> {
                    $Enum::ALL.into_iter().find(|known| known.$text() == text)
                }
            )?
        }
    };
}
