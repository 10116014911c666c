//! `Debug` output that omits secrets.

/// Implements `Debug` for a type, and shows only the listed fields.
#[macro_export]
macro_rules! redacted_debug {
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
