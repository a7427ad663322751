//! What the type of a closure reveals about its captures. None of it depends on their values.

use std::iter::FusedIterator;
use std::marker::PhantomData;
use std::panic::RefUnwindSafe;

use super::condition::Cond;
use super::loops::Loop;
use super::remote::Remote;
use super::value::Val;

// These handles only compute or jump. All others can change something at run time, and lack this
// auto trait because of the cells in `Body`. So does a closure that captures one, however deeply.
impl<T> RefUnwindSafe for Val<'_, T> {}
impl<S> RefUnwindSafe for Remote<'_, S> {}
impl RefUnwindSafe for Cond<'_> {}
impl RefUnwindSafe for Loop<'_> {}

/// Whether a type has a trait. Generic code can't ask that, but [`Iterator::fuse`] is documented to
/// do nothing for a [`FusedIterator`], and this iterator is one only if the type has the trait.
macro_rules! has_trait {
    ($name:ident: $trait:ident) => {
        fn $name<T>() -> bool {
            struct Resumes<T>(bool, PhantomData<fn() -> T>);
            impl<T> Iterator for Resumes<T> {
                type Item = ();
                fn next(&mut self) -> Option<()> {
                    std::mem::replace(&mut self.0, true).then_some(())
                }
            }
            impl<T: $trait> FusedIterator for Resumes<T> {}

            let mut fused = Resumes::<T>(false, PhantomData).fuse();
            fused.next();
            fused.next().is_some()
        }
    };
}
has_trait!(is_copy: Copy);
has_trait!(is_ref_unwind_safe: RefUnwindSafe);

/// Whether a closure borrows a Rust variable mutably.
pub(super) fn borrows_mutably<F>() -> bool {
    // Shared borrows are `Copy`, and most owned values need a drop. If `is_copy` should stop
    // working, no closure is suspected.
    !is_copy::<F>() && !std::mem::needs_drop::<F>() && is_copy::<u8>()
}

/// Whether a closure captures nothing by which it could change a variable or memory, call a helper
/// or end the program.
pub(super) fn is_inert<F>() -> bool {
    is_ref_unwind_safe::<F>()
}
