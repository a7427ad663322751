//! Finds Rust assignments that look like assignments at run time.
//!
//! The closure of a branch or a loop runs once, while the program is built, and so does each
//! assignment in it. The builder can't see assignments, but it sees their traces. These are errors:
//!
//! - a handle is used after the loop that made it, or after a branch that may be skipped
//! - a closure borrows something mutably, and captures nothing that has an effect at run time
//! - such a borrow is in a loop that reads a constant, and its last use is a step that is dropped
//! - a variable is compared with, or subtracted from, a copy that is older than a `+=`
//!
//! Correct programs leave the other traces too, so they are warnings:
//!
//! - a closure borrows something mutably, and writes nothing, or only `break_` or `continue_`
//! - a loop's closure borrows something mutably, and drops a value computed from an outer one
//! - a variable is read through a copy that is older than a `+=`

use std::collections::HashMap;
use std::panic::Location;

use super::body::Body;
use super::captures::{borrows_mutably, is_inert};
use super::error::BuildErrorKind;
use super::ir::{At, Block, BlockId, Reg, Terminator};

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
    /// Whether it can only compute values and jump, whatever the data that it captures.
    is_inert: bool,
    at: At,
}

impl Closure {
    #[track_caller]
    pub(super) fn of<F>(_closure: &F, runs: Runs) -> Closure {
        Closure {
            runs,
            assigns: borrows_mutably::<F>(),
            is_inert: is_inert::<F>(),
            at: Location::caller(),
        }
    }

    /// The closure of a branch that is given a pointer. It may write through that if a captured
    /// option is on, so it is inert only if it captures a single variable.
    #[track_caller]
    pub(super) fn with_pointer<F>(closure: &F) -> Closure {
        Closure {
            is_inert: is_inert::<F>() && size_of::<F>() == size_of::<&()>(),
            ..Closure::of(closure, Runs::Maybe)
        }
    }
}

/// The number of a handle in its function.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark(usize);

#[derive(Debug)]
struct Handle {
    /// `None` outside of all closures.
    scope: Option<usize>,
    /// `None` after a terminator.
    block: Option<BlockId>,
    /// The operation that computed it, while nothing has used it.
    unused: Option<Computed>,
    /// The numbers of its last two uses among all uses, the latest first; 0 for none.
    uses: [usize; 2],
}

/// An operation that has no effect but its result.
#[derive(Clone, Copy, Debug)]
struct Computed {
    at: At,
    /// Its first operand.
    from: Mark,
    /// That operand's `uses` after the operation.
    uses: [usize; 2],
    /// Whether it adds to a constant, or subtracts from one.
    steps_constant: bool,
}

/// The code that one closure writes.
#[derive(Debug)]
struct Scope {
    at: At,
    is_open: bool,
    /// The line of a finished loop that it belongs to.
    in_finished_loop: Option<At>,
    /// Whether that loop's closure borrows something mutably.
    loop_assigns: bool,
}

/// Code that relies on a closure having run. Every path to `used` has to pass the block `made`.
#[derive(Clone, Debug)]
pub(super) struct Escape {
    pub(super) made: Option<BlockId>,
    pub(super) used: BlockId,
    /// The error otherwise.
    pub(super) kind: BuildErrorKind,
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
    /// The number of uses of handles so far.
    uses: usize,
    /// The operations on outer values whose results a loop dropped, each with the number of uses
    /// before that loop.
    dropped: Vec<(Computed, usize)>,
    changes: HashMap<Reg, Change>,
    /// What each compound assignment replaced in `changes`.
    replaced: Vec<(Reg, Option<Change>)>,
    /// The number of operations and terminators so far, without plain jumps.
    pub(super) written: usize,
    escapes: Vec<Escape>,
    /// The blocks of the branches that can do nothing but assign, with their lines.
    only_assigning: Vec<(BlockId, At)>,
    /// The first trace of an assignment. Errors of the data flow are more exact, and come first.
    trace: Option<(BuildErrorKind, At)>,
}

/// The lengths of the lists in [`Scopes`] when a closure began.
pub(super) struct Entered {
    closure: Closure,
    block: Option<BlockId>,
    outer: Option<usize>,
    scope: usize,
    handles: usize,
    uses: usize,
    replaced: usize,
    written: usize,
}

impl Scopes {
    fn leave_loop(&mut self, entered: &Entered) {
        let Closure {
            assigns,
            is_inert,
            at,
            ..
        } = entered.closure;
        for scope in &mut self.all[entered.scope..] {
            if scope.in_finished_loop.is_none() {
                scope.in_finished_loop = Some(at);
                scope.loop_assigns = assigns;
            }
        }
        if !assigns {
            return;
        }
        if is_inert {
            self.trace.get_or_insert((BuildErrorKind::Assigned, at));
        }
        let unused = self.handles[entered.handles..].iter();
        let unused = unused.filter_map(|handle| handle.unused);
        let of_outer = unused.filter(|computed| computed.from.0 < entered.handles);
        self.dropped
            .extend(of_outer.map(|computed| (computed, entered.uses)));
    }

    /// All that relies on a closure having run, sorted by the block that has to be passed.
    pub(super) fn take_escapes(&mut self, blocks: &[Block]) -> Vec<Escape> {
        let mut escapes = std::mem::take(&mut self.escapes);
        // An assignment in a branch is right if the code after the branch has no other way in.
        for &(block, at) in &self.only_assigning {
            if let Some((Terminator::Jump(used), _)) = blocks[block].end {
                escapes.push(Escape {
                    made: Some(block),
                    used,
                    kind: BuildErrorKind::Assigned,
                    at,
                });
            }
        }
        escapes.sort_by_key(|escape| escape.made);
        escapes
    }

    /// Reports the traces in a finished function.
    pub(super) fn report(self, body: &Body) {
        if let Some((kind, at)) = self.trace {
            body.fail_at(kind, at);
        }
        for (computed, before_loop) in self.dropped {
            // `offset = offset + 2` overwrites the operand, so nothing uses that afterwards.
            let is_overwritten = self.handles[computed.from.0].uses == computed.uses;
            let is_read_in_loop = computed.uses[1] > before_loop;
            if is_overwritten && is_read_in_loop && computed.steps_constant {
                body.fail_at(BuildErrorKind::Assigned, computed.at);
            } else {
                body.warn_at(BuildErrorKind::Assigned, computed.at);
            }
        }
    }
}

impl Body {
    pub(super) fn enter(&self, closure: Closure) -> Entered {
        let scopes = &mut *self.scopes.borrow_mut();
        let scope = scopes.all.len();
        scopes.all.push(Scope {
            at: closure.at,
            is_open: true,
            in_finished_loop: None,
            loop_assigns: false,
        });
        Entered {
            closure,
            block: self.current_block(),
            outer: scopes.current.replace(scope),
            scope,
            handles: scopes.handles.len(),
            uses: scopes.uses,
            replaced: scopes.replaced.len(),
            written: scopes.written,
        }
    }

    pub(super) fn leave(&self, entered: &Entered) {
        let scopes = &mut *self.scopes.borrow_mut();
        let closure = entered.closure;
        scopes.current = entered.outer;
        scopes.all[entered.scope].is_open = false;
        if closure.runs == Runs::Repeatedly {
            scopes.leave_loop(entered);
        }
        if closure.assigns && closure.runs != Runs::Once && scopes.written == entered.written {
            match entered.block {
                Some(block) if closure.is_inert => scopes.only_assigning.push((block, closure.at)),
                _ => self.warn_at(BuildErrorKind::Assigned, closure.at),
            }
        }
        if !closure.assigns {
            // A `move` closure changes variables through copies of its own, which end here.
            for (reg, before) in scopes.replaced.drain(entered.replaced..).rev() {
                match before {
                    Some(before) => scopes.changes.insert(reg, before),
                    None => scopes.changes.remove(&reg),
                };
            }
        }
    }

    /// The mark of a handle that is made now.
    pub(super) fn mark(&self) -> Mark {
        let scopes = &mut *self.scopes.borrow_mut();
        scopes.handles.push(Handle {
            scope: scopes.current,
            block: self.current_block(),
            unused: None,
            uses: [0; 2],
        });
        Mark(scopes.handles.len() - 1)
    }

    /// Records that a handle is the result of an operation on `from` that has no other effect.
    #[track_caller]
    pub(super) fn expect_use(&self, mark: Mark, from: Mark, steps_constant: bool) {
        let handles = &mut self.scopes.borrow_mut().handles;
        handles[mark.0].unused = Some(Computed {
            at: Location::caller(),
            from,
            uses: handles[from.0].uses,
            steps_constant,
        });
    }

    /// Records the use of a handle.
    #[track_caller]
    pub(super) fn used(&self, mark: Mark) {
        let scopes = &mut *self.scopes.borrow_mut();
        scopes.uses += 1;
        let handle = &mut scopes.handles[mark.0];
        handle.uses = [scopes.uses, handle.uses[0]];
        let unused = handle.unused.take();
        let Some(scope) = handle.scope else { return };
        let scope = &scopes.all[scope];
        if scope.is_open {
            return;
        }
        let at = self.line.get().unwrap_or(Location::caller());
        if let Some(from) = scope.in_finished_loop {
            scopes.trace.get_or_insert(match unused {
                Some(computed) if scope.loop_assigns => (BuildErrorKind::Assigned, computed.at),
                _ => (BuildErrorKind::Escaped { from: from.into() }, at),
            });
        } else if let Some(used) = self.current_block() {
            let from = scope.at.into();
            scopes.escapes.push(Escape {
                made: handle.block,
                used,
                kind: BuildErrorKind::Escaped { from },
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

    /// The error for a handle of a variable that missed a compound assignment.
    fn staleness(&self, reg: Reg, version: usize) -> Option<BuildErrorKind> {
        let change = self.scopes.borrow().changes.get(&reg).copied()?;
        let changed = change.at.into();
        (change.version > version).then_some(BuildErrorKind::StaleVariable { changed })
    }

    /// Warns of a read through a handle that missed a compound assignment. It may be meant as the
    /// old value, or the variable may be shared with a Rust function that took it by value.
    #[track_caller]
    pub(super) fn check_version(&self, reg: Reg, version: usize) {
        if let Some(kind) = self.staleness(reg, version) {
            self.warn_at(kind, Location::caller());
        }
    }

    /// Refuses the difference or comparison of two versions of one variable: it is a constant.
    #[track_caller]
    pub(super) fn check_distinct(&self, a: Option<(Reg, usize)>, b: Option<(Reg, usize)>) {
        if let (Some((reg, a)), Some((other, b))) = (a, b)
            && reg == other
            && a != b
            && let Some(kind) = self.staleness(reg, a.min(b))
        {
            self.fail(kind);
        }
    }
}
