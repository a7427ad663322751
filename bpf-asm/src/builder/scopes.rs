//! Finds Rust assignments that look like assignments at run time.
//!
//! The closure of a branch or a loop runs once, while the program is built, and so does each
//! assignment in it. The builder can't see assignments, but it sees their traces:
//!
//! - a handle is used after the loop that made it, or after a branch that may be skipped
//! - a closure borrows something mutably, and writes nothing, or only `break_` or `continue_`
//! - a loop's closure borrows something mutably, and computes a value that the loop doesn't use
//! - a variable is read through a copy that is older than a `+=`

use std::collections::HashMap;
use std::iter::FusedIterator;
use std::marker::PhantomData;
use std::panic::Location;

use super::body::Body;
use super::error::BuildErrorKind;
use super::ir::{At, BlockId, Reg};

/// How often the code of a closure runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Runs {
    /// Whenever the code before it does.
    Once,
    /// Under a condition.
    Maybe,
    /// In each iteration of a loop.
    Repeatedly,
}

/// A closure of the program's author.
#[derive(Clone, Copy, Debug)]
pub(super) struct Closure {
    runs: Runs,
    /// Whether it borrows a Rust variable mutably.
    assigns: bool,
    at: At,
}

impl Closure {
    #[track_caller]
    pub(super) fn of<F>(_closure: &F, runs: Runs) -> Closure {
        // Shared borrows are `Copy`, and most owned values need a drop. If `is_copy` should stop
        // working, no closure is suspected.
        let assigns = !is_copy::<F>() && !std::mem::needs_drop::<F>() && is_copy::<u8>();
        Closure {
            runs,
            assigns,
            at: Location::caller(),
        }
    }
}

/// Whether `T` is `Copy`. Generic code can't ask that, but [`Iterator::fuse`] is documented to do
/// nothing for a [`FusedIterator`], and this iterator is one only if `T` is `Copy`.
fn is_copy<T>() -> bool {
    struct Resumes<T>(bool, PhantomData<fn() -> T>);
    impl<T> Iterator for Resumes<T> {
        type Item = ();
        fn next(&mut self) -> Option<()> {
            std::mem::replace(&mut self.0, true).then_some(())
        }
    }
    impl<T: Copy> FusedIterator for Resumes<T> {}

    let mut fused = Resumes::<T>(false, PhantomData).fuse();
    fused.next();
    fused.next().is_some()
}

/// Where a handle was made: its number among those of closures, or `None` outside of all.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark(Option<usize>);

#[derive(Debug)]
struct Handle {
    scope: usize,
    /// `None` after a terminator.
    block: Option<BlockId>,
    /// The line that computed it, while nothing has used it.
    unused: Option<At>,
}

/// The code that one closure writes.
#[derive(Debug)]
struct Scope {
    at: At,
    is_open: bool,
    /// The line of a finished loop that it belongs to.
    in_finished_loop: Option<At>,
}

/// The use of a handle after its closure. Every path to the use has to pass the block that made it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Escape {
    pub(super) made: Option<BlockId>,
    pub(super) used: BlockId,
    /// The line of the closure.
    pub(super) from: At,
    pub(super) at: At,
}

/// The last compound assignment to a variable.
#[derive(Clone, Copy, Debug)]
struct Change {
    version: usize,
    at: At,
}

/// The closures of one function, and their handles.
#[derive(Debug, Default)]
pub(super) struct Scopes {
    all: Vec<Scope>,
    current: Option<usize>,
    handles: Vec<Handle>,
    changes: HashMap<Reg, Change>,
    /// What each compound assignment replaced in `changes`.
    replaced: Vec<(Reg, Option<Change>)>,
    /// The number of operations and terminators so far, without plain jumps.
    pub(super) written: usize,
    pub(super) escapes: Vec<Escape>,
    /// The first trace of an assignment. Errors of the data flow are more exact, and come first.
    pub(super) trace: Option<(BuildErrorKind, At)>,
}

/// The lengths of the lists in [`Scopes`] when a closure began.
pub(super) struct Entered {
    closure: Closure,
    outer: Option<usize>,
    scope: usize,
    handles: usize,
    replaced: usize,
    written: usize,
}

impl Scopes {
    pub(super) fn enter(&mut self, closure: Closure) -> Entered {
        let scope = self.all.len();
        self.all.push(Scope {
            at: closure.at,
            is_open: true,
            in_finished_loop: None,
        });
        Entered {
            closure,
            outer: self.current.replace(scope),
            scope,
            handles: self.handles.len(),
            replaced: self.replaced.len(),
            written: self.written,
        }
    }

    pub(super) fn leave(&mut self, entered: &Entered) {
        let Closure { runs, assigns, at } = entered.closure;
        self.current = entered.outer;
        self.all[entered.scope].is_open = false;
        if runs == Runs::Repeatedly {
            for scope in &mut self.all[entered.scope..] {
                scope.in_finished_loop.get_or_insert(at);
            }
            let mut handles = self.handles[entered.handles..].iter();
            if assigns && let Some(unused) = handles.find_map(|handle| handle.unused) {
                self.trace.get_or_insert((BuildErrorKind::Assigned, unused));
            }
        }
        if assigns && runs != Runs::Once && self.written == entered.written {
            self.trace.get_or_insert((BuildErrorKind::Assigned, at));
        }
        if !assigns {
            // A `move` closure changes variables through copies of its own, which end here.
            for (reg, before) in self.replaced.drain(entered.replaced..).rev() {
                match before {
                    Some(before) => self.changes.insert(reg, before),
                    None => self.changes.remove(&reg),
                };
            }
        }
    }
}

impl Body {
    /// The mark of a handle that is made now.
    pub(super) fn mark(&self) -> Mark {
        let scopes = &mut *self.scopes.borrow_mut();
        Mark(scopes.current.map(|scope| {
            scopes.handles.push(Handle {
                scope,
                block: self.current_block(),
                unused: None,
            });
            scopes.handles.len() - 1
        }))
    }

    /// Records that a handle is the result of an operation that has no other effect.
    #[track_caller]
    pub(super) fn expect_use(&self, mark: Mark) {
        if let Some(handle) = mark.0 {
            self.scopes.borrow_mut().handles[handle].unused = Some(Location::caller());
        }
    }

    /// Records the use of a handle.
    #[track_caller]
    pub(super) fn used(&self, mark: Mark) {
        let Some(handle) = mark.0 else { return };
        let scopes = &mut *self.scopes.borrow_mut();
        let handle = &mut scopes.handles[handle];
        handle.unused = None;
        let scope = &scopes.all[handle.scope];
        if scope.is_open {
            return;
        }
        let at = self.line.get().unwrap_or(Location::caller());
        if let Some(from) = scope.in_finished_loop {
            let kind = BuildErrorKind::Escaped { from: from.into() };
            scopes.trace.get_or_insert((kind, at));
        } else if let Some(used) = self.current_block() {
            scopes.escapes.push(Escape {
                made: handle.block,
                used,
                from: scope.at,
                at,
            });
        }
    }

    /// Records a compound assignment to a variable. Returns the version of the handle that made it.
    #[track_caller]
    pub(super) fn changed(&self, reg: Reg) -> usize {
        let scopes = &mut *self.scopes.borrow_mut();
        let change = Change {
            version: scopes.written,
            at: Location::caller(),
        };
        let before = scopes.changes.insert(reg, change);
        scopes.replaced.push((reg, before));
        change.version
    }

    /// Refuses to read a variable through a handle that missed a compound assignment.
    #[track_caller]
    pub(super) fn check_version(&self, reg: Reg, version: usize, declared: At) {
        let change = self.scopes.borrow().changes.get(&reg).copied();
        let Some(change) = change.filter(|change| change.version > version) else {
            return;
        };
        // A Rust function that takes a variable by value shares it with its caller. Its assignment
        // stands elsewhere in the source: not between the declaration and the read.
        let is_before =
            |a: At, b: At| a.file() == b.file() && (a.line(), a.column()) < (b.line(), b.column());
        let read = Location::caller();
        let is_elsewhere = is_before(change.at, declared) && is_before(declared, read);
        if is_before(change.at, read) && !is_elsewhere {
            let changed = change.at.into();
            self.fail(BuildErrorKind::StaleVariable { changed });
        }
    }
}
