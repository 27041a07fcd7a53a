//! Macros that use each item of a list as the most demanding program would.

use std::marker::PhantomData;

/// The exact type of a value: an assignment would accept whatever coerces to it.
pub(super) fn type_of<T: ?Sized>(_: &T) -> PhantomData<T> {
    PhantomData
}

macro_rules! has_type {
    ($value:expr, $type:ty) => {
        let _: std::marker::PhantomData<$type> = $crate::api::uses::type_of(&$value);
    };
}

/// Constants, used in constants.
macro_rules! constants {
    ($($name:path: $type:ty;)*) => {$(
        const _: $type = $name;
    )*};
}

/// Two names of one type.
macro_rules! aliases {
    ($($name:ty = $type:ty;)*) => {$(
        const _: fn(&$name) = |it| { has_type!(*it, $type); };
    )*};
}

/// Structs whose fields are all public: each is built by a literal, so it cannot get another field.
macro_rules! structs {
    ($($name:ident $(<$life:lifetime>)? $(($($tuple:tt)*))? $({$($named:tt)*})?;)*) => {$(
        const _: () = {
            type It = $name $(<$life>)?;
            literal!([$name] $(($($tuple)*))? $({$($named)*})?);
        };
    )*};
}

/// The public fields of structs that have private ones, too, or may get more.
macro_rules! fields {
    ($($name:ty { $($field:ident: $type:ty),* $(,)? };)*) => {$(
        const _: fn($name) = |it| { $(has_type!(it.$field, $type);)* };
    )*};
}

/// Exhaustive enums: each is matched without `_`, so it cannot get another variant.
macro_rules! enums {
    ($($name:ty { $($variant:ident $(($($tuple:tt)*))? $({$($named:tt)*})?),* $(,)? })*) => {$(
        variants! { $name { $($variant $(($($tuple)*))? $({$($named)*})?),* } }
        const _: () = {
            type It = $name;
            fn matches(it: &It) {
                match it {
                    $(It::$variant { .. } => {})*
                }
            }
        };
    )*};
}

/// The variants of enums that may get more: each is built by a literal.
macro_rules! variants {
    ($($name:ty { $($variant:ident $(($($tuple:tt)*))? $({$($named:tt)*})?),* $(,)? })*) => {$(
        const _: () = {
            type It = $name;
            $(literal!([It::$variant] $(($($tuple)*))? $({$($named)*})?);)*
        };
    )*};
}

/// Builds a struct or a variant of the type `It` from exactly these fields.
macro_rules! literal {
    ([$($path:tt)*]) => {
        const _: It = $($path)*;
    };
    ([$($path:tt)*] ($($type:ty),*)) => {
        const _: fn($($type),*) -> It = $($path)*;
    };
    ([$($path:tt)*] { $($field:ident: $type:ty),* $(,)? }) => {
        const _: fn($($type),*) -> It = |$($field),*| $($path)* { $($field),* };
        const _: fn(&It) = |it| {
            #[allow(irrefutable_let_patterns, reason = "it may be a struct")]
            if let $($path)* { $($field),* } = it {
                $(has_type!(*$field, $type);)*
            }
        };
    };
}

/// The traits of types. Generic parameters stand in square brackets before the type.
macro_rules! implements {
    ($($(impl[$($generics:tt)*])? for $type:ty { $($bounds:tt)* })*) => {$(
        const _: () = {
            fn has<It: $($bounds)*>() {}
            fn check<$($($generics)*)?>() {
                has::<$type>();
            }
        };
    )*};
}

/// Functions, or with `Owner:` methods, each called with exactly these types by a function that is
/// as `const` or `async` as it is. Generic parameters stand in square brackets, and `send`
/// marks a future that is `Send`.
macro_rules! functions {
    ($owner:ident: $($list:tt)*) => {
        functions!(@[$owner::] $($list)*);
    };
    (@$owner:tt $($($word:ident)+ $([$($generics:tt)*])? ($($inputs:tt)*) $(-> $output:ty)?;)*) => {
        $(call!($owner $($word)+ [$($($generics)*)?] ($($inputs)*) $(-> $output)?);)*
    };
    ($($list:tt)*) => {
        functions!(@[] $($list)*);
    };
}

macro_rules! call {
    ($owner:tt fn $($rest:tt)*) => { call!(@[] [] $owner $($rest)*); };
    ($owner:tt const fn $($rest:tt)*) => { call!(@[const] [] $owner $($rest)*); };
    ($owner:tt async fn $($rest:tt)*) => { call!(@[async] [.await] $owner $($rest)*); };
    (
        [$($owner:tt)*] send async fn $name:ident [$($generics:tt)*]
        ($($input:ident: $type:ty),*) $(-> $output:ty)?
    ) => {
        call!([$($owner)*] async fn $name [$($generics)*] ($($input: $type),*) $(-> $output)?);
        const _: () = {
            fn caller<$($generics)*>($($input: $type),*) {
                let _: &dyn Send = &$($owner)* $name($($input),*);
            }
        };
    };
    (
        @[$($qualifier:tt)?] [$($wait:tt)*] [$($owner:tt)*] $name:ident [$($generics:tt)*]
        ($($input:ident: $type:ty),*) $(-> $output:ty)?
    ) => {
        const _: () = {
            $($qualifier)? fn caller<$($generics)*>($($input: $type),*) $(-> $output)? {
                $($owner)* $name($($input),*) $($wait)*
            }
        };
    };
}

/// Imports names from the first module. Each module after a `=` must have the same items under the
/// same names.
macro_rules! names {
    ($($($first:ident)::+ $(= $($other:ident)::+)*: $names:tt)*) => {$(
        use $($first)::+::$names;
        same_items!([$($first)::+] $([$($other)::+])*: $names);
    )*};
}

/// A name that two wildcards import is ambiguous, unless it is the same item in both.
macro_rules! same_items {
    ($first:tt $([$($other:tt)*])*: $names:tt) => {
        $(same_items!(@$first [$($other)*] $names);)*
    };
    (@[$($first:tt)*] [$($other:tt)*] $names:tt) => {
        #[deny(ambiguous_glob_imports)]
        const _: () = {
            mod first { pub(crate) use $($first)*::$names; }
            mod other { pub(crate) use $($other)*::$names; }
            use {first::*, other::*};
            { use $names; }
        };
    };
}

/// The fields of variants that may get more.
macro_rules! open_variants {
    ($($name:ident::$variant:ident { $($field:ident: $type:ty),* $(,)? };)*) => {$(
        const _: fn(&$name) = |it| {
            if let $name::$variant { $($field,)* .. } = it {
                $(has_type!(*$field, $type);)*
            }
        };
    )*};
}
