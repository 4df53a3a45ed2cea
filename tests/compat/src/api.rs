//! The public Rust API of the release, checked at compile time.
//!
//! Each declaration expands to code that a user could have written: a struct literal, a match without a wildcard, a call.
#![allow(dead_code, deprecated)]

/// Builds each struct from all of its fields.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {$(
        const _: () = { let _ = |$($field: $type),*| $name { $($field),* }; };
    )*};
}

/// Matches each enum exhaustively and rebuilds every variant.
macro_rules! enums {
    ($($name:ident { $($variant:ident $(($($item:ident: $item_type:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(,)? })*) => {$(
        const _: fn($name) -> $name = |value| match value {$(
            $name::$variant $(($($item),*))? $({ $($field),* })? => {
                $($(let $item: $item_type = $item;)*)?
                $($(let $field: $type = $field;)*)?
                $name::$variant $(($($item),*))? $({ $($field),* })?
            }
        )*};
    )*};
}

/// Requires each type to implement the traits, and to be usable across threads.
macro_rules! traits {
    ($($type:ty: $($bound:path),*;)*) => {$(
        const _: () = { const fn check<T: Send + Sync $(+ $bound)*>() {} check::<$type>() };
    )*};
}

/// Calls each function. A `const` function must stay `const`, and a future must stay `Send`.
macro_rules! functions {
    (const: $($($path:ident)::+($($arg:ident: $type:ty),*) -> $result:ty;)*) => {$(
        const _: () = { const fn call($($arg: $type),*) { let _: $result = $($path)::+($($arg),*); } };
    )*};
    (async: $($($path:ident)::+($($arg:ident: $type:ty),*) -> $result:ty;)*) => {$(
        const _: () = { fn call($($arg: $type),*) { super::future::<$result>($($path)::+($($arg),*)); } };
    )*};
    ($($($path:ident)::+($($arg:ident: $type:ty),*) -> $result:ty;)*) => {$(
        const _: () = { fn call($($arg: $type),*) { let _: $result = $($path)::+($($arg),*); } };
    )*};
}

/// Uses each constant.
macro_rules! constants {
    ($($type:ty: $($name:path),*;)*) => {$($(const _: $type = $name;)*)*};
}

fn future<T>(_: impl Future<Output = T> + Send) {}

mod client;
mod protocol;
mod security;
