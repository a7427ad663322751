//! Helpers of the storages of tasks, sockets, inodes and cgroups. The key of a value is its owner's address.

use super::{Helper, Returned};
use crate::builder::BPF_LOCAL_STORAGE_GET_F_CREATE as CREATE;
use crate::interpreter::cpu::{Cpu, pointer};
use crate::interpreter::fault::FaultKind;
use crate::interpreter::map::Kind;
use crate::interpreter::state::State;
use crate::interpreter::value::{Region, Value};

impl Cpu {
    /// `bpf_task_storage_get` and its kin.
    pub(super) fn storage_get(
        &mut self,
        state: &mut State,
        helper: Helper,
    ) -> Result<Value, FaultKind> {
        let map = self.map_of_kind(state, helper, 1, &Kind::STORAGES)?;
        let owner = self.scalar(helper, 2)?;
        let key = owner.to_le_bytes();
        let creates = self.scalar(helper, 4)? & CREATE != 0;
        if owner != 0 && creates && state.maps[map].find(&key).is_none() {
            let bytes = state.maps[map].value_size;
            let value = match self.argument(3)? {
                Value::Scalar(0) => vec![0; bytes],
                _ => self.buffer_argument(state, helper, 3, bytes as u64)?,
            };
            if state.maps[map].update(&key, &value, 0, None).is_err() {
                return Ok(Value::Scalar(0));
            }
        }
        let Some(element) = state.maps[map].find(&key) else {
            return Ok(Value::Scalar(0));
        };
        let lookup = self.new_lookup();
        Ok(pointer(
            Region::MapValue {
                map: map as u32,
                element,
                lookup,
            },
            0,
        ))
    }

    /// `bpf_task_storage_delete` and its kin.
    pub(super) fn storage_delete(&mut self, state: &mut State, helper: Helper) -> Returned {
        let map = self.map_of_kind(state, helper, 1, &Kind::STORAGES)?;
        let owner = self.scalar(helper, 2)?;
        Ok(super::maps::code(
            state.maps[map].delete(&owner.to_le_bytes()),
        ))
    }
}
