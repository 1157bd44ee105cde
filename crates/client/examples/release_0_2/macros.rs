//! Macros that turn a declaration into code that compiles only if the library agrees with it.

/// Checks that each type implements the listed traits, and is `Send`, `Sync` and `Unpin`.
macro_rules! traits {
    ($($name:ty $(: $($bound:path),+)?;)*) => {$(
        const _: () = {
            fn implements<T: Send + Sync + Unpin + 'static $($(+ $bound)+)?>() {}
            fn check() {
                implements::<$name>();
            }
        };
    )*};
}

/// Destructures and rebuilds each struct without `..`, and checks its field types and traits.
macro_rules! structs {
    ($($name:ident: $($bound:path),+ { $($field:ident: $type:ty),* $(,)? })*) => {$(
        traits! { $name: $($bound),+; }
        const _: fn($name) -> $name =
            |$name { $($field),* }| $name { $($field: std::convert::identity::<$type>($field)),* };
    )*};
}

/// Matches and rebuilds each variant without a wildcard, and checks its field types, its number and the enum's traits.
macro_rules! enums {
    ($($name:ident: $($bound:path),+ {
        $($variant:ident $(($item:ident: $item_type:ty))? $({ $($field:ident: $type:ty),* })? $(= $number:literal)?),*
        $(,)?
    })*) => {$(
        traits! { $name: $($bound),+; }
        const _: fn($name) -> $name = |value| match value {$(
            $name::$variant $(($item))? $({ $($field),* })? => $name::$variant
                $((std::convert::identity::<$item_type>($item)))?
                $({ $($field: std::convert::identity::<$type>($field)),* })?,
        )*};
        $($(const _: () = assert!($name::$variant as i32 == $number);)?)*
    )*};
}

/// Calls each associated function with the declared arguments and returns the declared result. The future of an
/// `async fn` must be `Send`, and a `const fn` must be callable in a constant.
macro_rules! functions {
    ($(impl $owner:ty { $($($word:ident)+ ($($arguments:tt)*) $(-> $result:ty)?;)* })*) => {
        $($(functions!(@one $owner, $($word)+ ($($arguments)*) $(-> $result)?);)*)*
    };
    (@one $owner:ty, async fn $name:ident $arguments:tt -> $result:ty) => {
        functions!(@one $owner, fn $name $arguments -> impl Future<Output = $result> + Send);
    };
    (@one $owner:ty, const fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty) => {
        const _: () = {
            const fn call($($argument: $type),*) -> $result {
                <$owner>::$name($($argument),*)
            }
        };
    };
    // A trait provides `Self`, and the lifetime elision rules of methods.
    (@one $owner:ty, fn $name:ident($($argument:ident: $type:ty),* $(,)?) $(-> $result:ty)?) => {
        const _: () = {
            trait Caller {
                fn call($($argument: $type),*) $(-> $result)?;
            }
            impl Caller for $owner {
                fn call($($argument: $type),*) $(-> $result)? {
                    <$owner>::$name($($argument),*)
                }
            }
        };
    };
}

/// Checks that both sides name the same type.
macro_rules! aliases {
    ($($alias:ty = $type:ty;)*) => {$(
        const _: std::marker::PhantomData<$alias> = std::marker::PhantomData::<$type>;
    )*};
}
