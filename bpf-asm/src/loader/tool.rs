//! What the programs of a loaded tool share.

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;

use super::ToolError;
use super::error::Cause;
use super::place::Place;
use crate::builder::lang::open::Opened;
use crate::harness::Harness;
use crate::lang::Maps;
use crate::program::{Program, ProgramKind};

/// All programs of a loaded tool. The type of a `#[tool]` dereferences to this, so `MAP.open(&*tool)` opens a map that
/// is no field.
#[derive(Debug)]
pub struct Tool(Rc<Shared>);

#[derive(Debug)]
struct Shared {
    programs: Vec<Entry>,
    engine: Engine,
}

#[derive(Debug)]
pub(super) enum Engine {
    Harness(Harness),
    #[cfg(feature = "kernel")]
    Kernel(RefCell<aya::Ebpf>),
}

/// A loaded program.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) kind: ProgramKind,
    /// The function or the tracepoint that its `#[program]` names.
    pub(super) place: Option<String>,
    /// aya's links, which detach when they are dropped.
    pub(super) links: RefCell<Vec<Box<dyn Any>>>,
}

impl Tool {
    pub(super) fn new(engine: Engine, programs: &[Program]) -> Tool {
        let entries = programs.iter().map(|program| Entry {
            name: program.main.name.clone(),
            kind: program.kind,
            place: program.attach.clone(),
            links: RefCell::default(),
        });
        Tool(Rc::new(Shared {
            programs: entries.collect(),
            engine,
        }))
    }

    pub(super) fn share(&self) -> Tool {
        Tool(Rc::clone(&self.0))
    }

    pub(super) fn engine(&self) -> &Engine {
        &self.0.engine
    }

    pub(super) fn entry(&self, number: usize) -> &Entry {
        &self.0.programs[number]
    }

    /// Attaches each program whose `#[program]` names a function or a tracepoint, in the module's order.
    ///
    /// # Errors
    /// There is no such program, or the kernel refuses one. Those before it stay attached.
    pub fn attach(&self) -> Result<(), ToolError> {
        let programs = self
            .0
            .programs
            .iter()
            .filter(|entry| entry.kind != ProgramKind::Iter);
        let mut placed = programs
            .filter_map(|entry| Some((entry, entry.place.as_deref()?)))
            .peekable();
        if placed.peek().is_none() {
            let cause = "no program names its place: call `attach` of the program's field";
            return Err(ToolError::failed("attach the tool", cause));
        }
        placed.try_for_each(|(entry, place)| self.attach_at(entry, Place::Named(place)))
    }

    /// Detaches all programs, except from sockets. The maps keep their content.
    pub fn detach(&self) {
        self.0
            .programs
            .iter()
            .for_each(|entry| entry.links.borrow_mut().clear());
    }

    /// The harness, if the tool runs on one. Its machine has the clocks, the routes and the random numbers.
    #[must_use]
    pub fn harness(&self) -> Option<&Harness> {
        match self.engine() {
            Engine::Harness(harness) => Some(harness),
            #[cfg(feature = "kernel")]
            Engine::Kernel(_) => None,
        }
    }

    /// aya's value, if the tool runs in the kernel.
    ///
    /// # Panics
    /// An earlier result is still in use. Attaching, running and opening panic during that time too.
    #[cfg(feature = "kernel")]
    #[must_use]
    pub fn ebpf(&self) -> Option<std::cell::RefMut<'_, aya::Ebpf>> {
        match self.engine() {
            Engine::Harness(_) => None,
            Engine::Kernel(ebpf) => Some(ebpf.borrow_mut()),
        }
    }

    #[cfg_attr(not(feature = "kernel"), allow(unused_variables))]
    pub(super) fn attach_at(&self, entry: &Entry, place: Place<'_>) -> Result<(), ToolError> {
        match self.engine() {
            Engine::Harness(_) => Ok(()),
            #[cfg(feature = "kernel")]
            Engine::Kernel(ebpf) => {
                let mut ebpf = ebpf.borrow_mut();
                let program = super::kernel::program(&mut ebpf, &entry.name);
                let links = program.and_then(|program| super::kernel::attach(program, place));
                let failed =
                    |cause| ToolError::failed(format!("attach `{}` to {place}", entry.name), cause);
                entry.links.borrow_mut().extend(links.map_err(failed)?);
                Ok(())
            }
        }
    }
}

impl Maps for Tool {
    fn find(&self, name: &str) -> Result<Opened, Cause> {
        match self.engine() {
            Engine::Harness(harness) => harness.find(name),
            #[cfg(feature = "kernel")]
            Engine::Kernel(ebpf) => ebpf.borrow().find(name),
        }
    }
}
