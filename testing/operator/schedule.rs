//! Time passes while a command waits. Everything else runs in those calls, and takes no time itself.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::machine;
use super::world::{World, with};

/// The time of a message from one process to another.
const STEP: Duration = Duration::from_millis(10);

/// A command's work in the background.
pub(crate) struct Task {
    pub(crate) pause: Duration,
    pub(crate) due: Cell<Duration>,
    pub(crate) work: Box<dyn Fn() -> bool>,
}

/// When something happens to a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    /// When it has made so many changes.
    Change(u64),
    /// In its call with this number.
    Call(u64),
}

/// The command that is running.
#[derive(Default)]
pub(super) struct Foreground {
    pub(super) event: Option<(Moment, Box<dyn FnOnce()>)>,
    pub(super) changes: u64,
    pub(super) calls: u64,
}

thread_local! {
    pub(super) static FOREGROUND: RefCell<Foreground> = RefCell::default();
    pub(super) static TASKS: RefCell<Vec<Weak<Task>>> = RefCell::default();
    static IS_FROZEN: Cell<bool> = const { Cell::new(false) };
}

/// Runs a task for as long as the result exists.
pub(crate) fn repeat(task: Task) -> Rc<Task> {
    let task = Rc::new(task);
    TASKS.with_borrow_mut(|tasks| tasks.push(Rc::downgrade(&task)));
    task
}

/// Does work in which no time passes, so each of its waits ends at once.
pub(super) fn at_once<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_FROZEN.replace(true);
    let result = work();
    IS_FROZEN.set(before);
    result
}

fn count(step: impl FnOnce(&mut Foreground)) {
    if IS_FROZEN.get() {
        return;
    }
    let event = FOREGROUND.with_borrow_mut(|command| {
        step(command);
        command.event.take_if(|(moment, _)| match *moment {
            Moment::Change(count) => command.changes >= count,
            Moment::Call(count) => command.calls >= count,
        })
    });
    if let Some((_, happen)) = event {
        happen();
    }
}

pub(crate) fn count_change() {
    count(|command| command.changes += 1);
}

/// Returns whether time has passed.
fn step() -> bool {
    if IS_FROZEN.get() {
        return false;
    }
    let now = with(|world| world.advance(STEP));
    at_once(|| {
        machine::poll_all(now);
        let tasks: Vec<_> = TASKS.with_borrow(|it| it.iter().filter_map(Weak::upgrade).collect());
        for task in tasks.iter().filter(|task| task.due.get() <= now) {
            let goes_on = (task.work)();
            task.due.set(if goes_on {
                now + task.pause
            } else {
                Duration::MAX
            });
        }
    });
    true
}

/// Waits until the world has something, for so long at most.
pub(crate) fn wait_for<T>(
    time: Duration,
    mut found: impl FnMut(&mut World) -> Option<T>,
) -> Option<T> {
    count(|command| command.calls += 1);
    let until = with(|world| world.now) + time;
    loop {
        let found = with(&mut found);
        if found.is_some() || with(|world| world.now) >= until || !step() {
            return found;
        }
    }
}

pub(crate) fn wait(time: Duration) {
    wait_for(time, |_| None::<()>);
}
