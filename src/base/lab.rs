//! The macros that separate the product from the laboratory in `tests/lab`.
//!
//! Mutants are deliberate bugs that tests must find.
//! Mutants exist only with the feature `lab`. Without the feature, their types and fields are not compiled, and
//! `planted!` is the constant `false`. So no setting and no input can switch on a mutant in the product.

/// Returns whether a mutant is switched on.
///
/// `planted!(self.mutant, SkipSelf)` compares a field with a variant of `Mutant` in the parent module.
/// `planted!(self.twice)` reads a flag.
#[cfg(feature = "lab")]
macro_rules! planted {
    ($flag:expr) => {
        $flag
    };
    ($active:expr, $mutant:ident) => {
        $active == Some(super::Mutant::$mutant)
    };
}

#[cfg(not(feature = "lab"))]
macro_rules! planted {
    ($($unused:tt)*) => {
        false
    };
}

/// Checks a condition in the laboratory's worlds: `invariant!(NO_GAP, next == last + 1, "{next} follows {last}")`.
/// The names are those of the module `invariants`. The product compiles neither the condition nor the text.
#[cfg(feature = "lab")]
macro_rules! invariant {
    ($name:ident, $holds:expr, $($details:tt)+) => {
        if $crate::base::invariants::are_watched() && !$holds {
            $crate::base::invariants::report($crate::base::invariants::$name, format!($($details)+));
        }
    };
}

#[cfg(not(feature = "lab"))]
macro_rules! invariant {
    ($($unused:tt)*) => {};
}

/// Re-exports names of a public module for this crate and for the laboratory, but not for users.
macro_rules! internal {
    ($(use $module:ident::$names:tt;)*) => {$(
        #[cfg(feature = "lab")]
        pub use $module::$names;
        #[cfg(not(feature = "lab"))]
        pub(crate) use $module::$names;
    )*};
}
