//! Helpers of perf events: samples for user space, and call stacks.

use super::{Helper, Returned};
use crate::builder::{BPF_F_CURRENT_CPU, BPF_F_USER_STACK};
use crate::interpreter::cpu::Cpu;
use crate::interpreter::map::{Errno, Kind};
use crate::interpreter::state::State;

/// `BPF_F_SKIP_FIELD_MASK`: the number of innermost frames to leave out.
const SKIPPED: u64 = 0xff;

impl Cpu {
    /// `bpf_perf_event_output`. All CPUs write to one buffer, which is always open.
    pub(super) fn perf_event_output(&mut self, state: &mut State, helper: Helper) -> Returned {
        self.context_argument(helper, 1)?;
        let map = self.map_of_kind(state, helper, 2, &[Kind::PerfEventArray])?;
        let flags = self.scalar(helper, 3)?;
        let mut sample = self.buffer_argument(state, helper, 4, self.scalar(helper, 5)?)?;
        // The upper half of the flags is the number of the packet's bytes that follow.
        let Some(packet) = self.buffer.packet().get(..(flags >> 32) as usize) else {
            return Ok(Errno::EFAULT.result());
        };
        sample.extend(packet);
        let cpu = match flags & BPF_F_CURRENT_CPU {
            BPF_F_CURRENT_CPU => self.number,
            index => index as u32,
        };
        let cpus = match state.maps[map].def.max_entries {
            0 => state.cpus,
            entries => entries,
        };
        if cpu >= cpus {
            return Ok(Errno::E2BIG.result());
        }
        if cpu != self.number {
            return Ok(Errno::EOPNOTSUPP.result());
        }
        let buffer = state.ring_mut(map as u32);
        let is_sent = buffer.is_some_and(|buffer| buffer.output(&sample, 0).is_ok());
        Ok(if is_sent { 0 } else { Errno::ENOSPC.result() })
    }

    /// The bytes of the call stack that these flags ask for, cut to `room`.
    fn call_stack(&self, flags: u64, room: usize) -> Vec<u8> {
        let event = self.event();
        let frames = if flags & BPF_F_USER_STACK == 0 {
            &event.kernel_stack
        } else {
            &event.user_stack
        };
        let frames = frames
            .iter()
            .skip((flags & SKIPPED) as usize)
            .take(room / 8);
        frames.flat_map(|frame| frame.to_le_bytes()).collect()
    }

    /// `bpf_get_stack`.
    pub(super) fn stack_addresses(&mut self, state: &mut State, helper: Helper) -> Returned {
        self.context_argument(helper, 1)?;
        let to = self.pointer_argument(helper, 2)?;
        let room = self.scalar(helper, 3)?.min(super::MAX_BUFFER_BYTES) as usize;
        let mut bytes = self.call_stack(self.scalar(helper, 4)?, room);
        let result = if bytes.is_empty() {
            Errno::EFAULT.result()
        } else {
            bytes.len() as u64
        };
        bytes.resize(room, 0);
        self.write_bytes(state, to, &bytes)?;
        Ok(result)
    }

    /// `bpf_get_stackid`. A new stack gets the least free id, so none collide until the map is full.
    pub(super) fn stack_id(&mut self, state: &mut State, helper: Helper) -> Returned {
        self.context_argument(helper, 1)?;
        let map = self.map_of_kind(state, helper, 2, &[Kind::StackTrace])?;
        let map = &mut state.maps[map];
        let mut bytes = self.call_stack(self.scalar(helper, 3)?, map.value_size);
        if bytes.is_empty() {
            return Ok(Errno::EFAULT.result());
        }
        bytes.resize(map.value_size, 0);
        let mut elements = map.elements().into_iter();
        let known = elements.find(|element| map.value(*element) == bytes);
        if let Some(key) = known.and_then(|element| map.key(element).try_into().ok()) {
            return Ok(u32::from_le_bytes(key).into());
        }
        let Some(id) = (0..map.def.max_entries).find(|id| map.find(&id.to_le_bytes()).is_none())
        else {
            return Ok(Errno::EEXIST.result());
        };
        let stored = map.update(&id.to_le_bytes(), &bytes, 0, None);
        Ok(stored.map_or_else(Errno::result, |()| id.into()))
    }
}
