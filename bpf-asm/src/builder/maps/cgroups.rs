//! Arrays of cgroups, by which a program confines itself to a container or a service.

use super::definition::definition;
use crate::builder::condition::Cond;
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Operand};
use crate::builder::value::{IntoVal, Val};
use crate::helper;
use crate::program::{MapDef, MapType};

/// Cgroups by index: `BPF_MAP_TYPE_CGROUP_ARRAY`. User space fills it, as with `aya::maps::CgroupArray`.
#[derive(Clone, Copy, Debug)]
pub struct CgroupArray {
    name: &'static str,
    entries: u32,
}

impl CgroupArray {
    /// An array with this many entries.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> CgroupArray {
        CgroupArray { name, entries }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(self.name, MapType::CgroupArray, [4, 4], self.entries, 0)
    }

    /// Whether the current thread is in the cgroup at `index`, or below it. An empty entry contains no thread.
    #[track_caller]
    pub fn has_current<'f, K: Kind>(
        &self,
        f: Function<'f, K>,
        index: impl IntoVal<'f, u32>,
    ) -> Cond<'f> {
        let arguments = vec![
            Arg::Map(f.body.map(self.definition())),
            Arg::Value(index.operand(f.body)),
        ];
        let result = f.body.helper(helper::CURRENT_TASK_UNDER_CGROUP, arguments);
        Val::<u64>::new(f.body, Operand::Reg(result)).eq(1)
    }
}

map_arguments! { CgroupArray }
