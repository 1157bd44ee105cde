//! The macro for non-exhaustive structs.

/// Checks the field types and traits of each non-exhaustive struct, which may gain further fields.
macro_rules! extensible_structs {
    ($($name:ident: $($bound:path),+ { $($field:ident: $type:ty),* $(,)? })*) => {$(
        traits! { $name: $($bound),+; }
        const _: fn($name) = |$name { $($field,)* .. }| {
            $(let _: $type = $field;)*
        };
    )*};
}
