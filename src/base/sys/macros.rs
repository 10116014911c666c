//! Implementations that many types share.

/// Implements `Debug` for a type, and shows only the listed fields, or a fixed text.
#[macro_export]
macro_rules! redacted_debug {
    ($name:ident = $text:literal) => {
        impl ::std::fmt::Debug for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.write_str($text)
            }
        }
    };
    ($name:ident $(<$life:lifetime>)? $(, $field:ident)*) => {
        impl ::std::fmt::Debug for $name $(<$life>)? {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), &self.$field))*
                    .finish_non_exhaustive()
            }
        }
    };
}

/// Defines an enum with the text of each variant beside it, and the method that returns the text.
#[macro_export]
macro_rules! text_enum {
    (
        $(#[$meta:meta])* $vis:vis enum $name:ident {
            $($(#[$inner:meta])* $variant:ident = $text:literal,)+
        }
        $(#[$doc:meta])* $method_vis:vis fn $method:ident;
    ) => {
        $(#[$meta])*
        $vis enum $name { $($(#[$inner])* $variant,)+ }

        impl $name {
            $(#[$doc])*
            $method_vis const fn $method(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}
