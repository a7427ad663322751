//! A tool between building and loading.

use super::tool::{Engine, Tool};
use super::{Loaded, Open, ToolError};
use crate::builder::Constant;
use crate::harness::Harness;
use crate::lang::{Data, LogReader};
use crate::object::Object;
use crate::program::{Contents, MapDef, Program, RODATA};

/// The programs of the tool `T`, before they are loaded.
#[derive(Debug)]
#[must_use]
pub struct Built<T> {
    object: Object,
    /// The maps that are fields of `T`.
    maps: Vec<MapDef>,
    /// The name and the text of the module's file.
    #[cfg_attr(not(feature = "kernel"), allow(dead_code))]
    source: [&'static str; 2],
    assemble: fn(&mut Parts) -> Result<T, ToolError>,
}

impl<T> Built<T> {
    #[doc(hidden)]
    pub fn new(
        source: [&'static str; 2],
        assemble: fn(&mut Parts) -> Result<T, ToolError>,
    ) -> Built<T> {
        Built {
            object: Object::new("GPL").sources(&[source.into()]),
            maps: Vec::new(),
            source,
            assemble,
        }
    }

    #[doc(hidden)]
    pub fn add_program(&mut self, program: Program) {
        self.object.programs.push(program);
    }

    #[doc(hidden)]
    pub fn add_map(&mut self, map: &impl Open) {
        self.maps.push(map.declared());
    }

    /// Sets the licence, which is `GPL` at first.
    pub fn license(mut self, license: &str) -> Built<T> {
        license.clone_into(&mut self.object.license);
        self
    }

    /// Gives a constant another value, in the programs that use it.
    ///
    /// # Errors
    /// The programs have a constant of that name with another size.
    pub fn constant<C: Data>(
        mut self,
        constant: &Constant<C>,
        value: &C,
    ) -> Result<Built<T>, ToolError> {
        let maps = self
            .object
            .programs
            .iter_mut()
            .flat_map(|program| &mut program.maps);
        for map in maps.filter(|map| map.name == RODATA) {
            let Contents::Globals(globals) = &mut map.contents else {
                continue;
            };
            for global in globals
                .iter_mut()
                .filter(|global| global.name == constant.name)
            {
                if global.bytes.len() != size_of::<C>() {
                    let cause = "it has another type: pass the constant that the programs use";
                    return Err(ToolError::failed(format!("set `{}`", constant.name), cause));
                }
                global.bytes = value.to_bytes();
            }
        }
        Ok(self)
    }

    /// The programs, for other loaders. A field's map is there also if every branch that uses it has vanished.
    pub fn object(&self) -> Object {
        let mut object = self.object.clone();
        for map in &self.maps {
            let mut used = object.programs.iter().flat_map(|program| &program.maps);
            if used.all(|other| other.name != map.name)
                && let Some(first) = object.programs.first_mut()
            {
                first.maps.push(map.clone());
            }
        }
        object
    }

    /// The bytes of the object file.
    ///
    /// # Errors
    /// The programs contradict each other.
    pub fn to_elf(&self) -> Result<Vec<u8>, ToolError> {
        Ok(self.object().to_elf()?)
    }

    /// Loads the programs into the kernel. It first checks the fields that they read of the kernel's structs, and
    /// finds the kfuncs that they call.
    ///
    /// # Errors
    /// The kernel lacks one of those, rejects a program, or allows no loading.
    #[cfg(feature = "kernel")]
    pub fn load(self) -> Result<T, ToolError> {
        let ebpf = super::kernel::load_object(self.object(), self.source.into())?;
        self.assembled(Engine::Kernel(ebpf.into()))
    }

    /// Loads the programs into a new harness. There attaching does nothing, and a reader of events never waits.
    ///
    /// # Errors
    /// The harness lacks a program's hook or one of its maps, or the program calls a kfunc.
    pub fn on_harness(self) -> Result<T, ToolError> {
        let harness = Harness::new(self.object().programs)?;
        self.assembled(Engine::Harness(harness))
    }

    fn assembled(self, engine: Engine) -> Result<T, ToolError> {
        let tool = Tool::new(engine, &self.object.programs);
        (self.assemble)(&mut Parts { tool, programs: 0 })
    }
}

/// The source of a loaded tool's fields.
#[derive(Debug)]
pub struct Parts {
    tool: Tool,
    /// The number of programs that were taken.
    programs: usize,
}

#[allow(missing_docs)]
impl Parts {
    pub fn next_program<K>(&mut self) -> Loaded<K> {
        self.programs += 1;
        Loaded::new(self.tool(), self.programs - 1)
    }

    pub fn open<M: Open>(&self, map: &M) -> Result<M::Opened, ToolError> {
        Ok(map.opened(&self.tool)?)
    }

    pub fn log(&self) -> Result<LogReader, ToolError> {
        Ok(LogReader::open_if_any(&self.tool)?)
    }

    #[must_use]
    pub fn tool(&self) -> Tool {
        self.tool.share()
    }
}
