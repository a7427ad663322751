//! Helpers that tell about the current process, and read memory of the kernel or the process.

use std::sync::LazyLock;

use super::{Helper, Returned};
use crate::interpreter::FaultKind;
use crate::interpreter::context::Context;
use crate::interpreter::cpu::Cpu;
use crate::interpreter::event::EventInput;
use crate::interpreter::map::{Errno, Kind};
use crate::interpreter::state::State;
use crate::interpreter::value::{Pointer, Region, Value};

impl Cpu {
    /// The current event. A packet interrupts the idle thread, whose numbers are all 0.
    pub(super) fn event(&self) -> &EventInput {
        static IDLE: LazyLock<EventInput> =
            LazyLock::new(|| EventInput::default().by(0, "swapper"));
        match &self.context {
            Context::Event(event) => event,
            _ => &IDLE,
        }
    }

    /// `bpf_current_task_under_cgroup`. An entry is the lower half of a cgroup's id, and cgroups have no parents.
    pub(super) fn is_under_cgroup(&self, state: &State, helper: Helper) -> Returned {
        let map = &state.maps[self.map_of_kind(state, helper, 1, &[Kind::CgroupArray])?];
        let index = self.scalar(helper, 2)? as u32;
        if index >= map.def.max_entries {
            return Ok(Errno::E2BIG.result());
        }
        if map.value(index) == [0; 4] {
            return Ok(Errno::EAGAIN.result());
        }
        Ok((map.value(index) == (self.event().cgroup as u32).to_le_bytes()).into())
    }

    /// `bpf_send_signal`.
    pub(super) fn send_signal(&mut self, helper: Helper) -> Returned {
        /// `_NSIG`.
        const LAST_SIGNAL: u32 = 64;
        let signal = self.scalar(helper, 1)? as u32;
        let Context::Event(event) = &mut self.context else {
            return Ok(Errno::EPERM.result());
        };
        if signal > LAST_SIGNAL {
            return Ok(Errno::EINVAL.result());
        }
        if signal != 0 && !event.signals.contains(&signal) {
            event.signals.push(signal);
        }
        Ok(0)
    }

    /// `bpf_get_current_pid_tgid`.
    pub(super) fn current_process(&self) -> u64 {
        let event = self.event();
        u64::from(event.process) << 32 | u64::from(event.thread)
    }

    /// `bpf_get_current_uid_gid`.
    pub(super) fn current_user(&self) -> u64 {
        let event = self.event();
        u64::from(event.group) << 32 | u64::from(event.user)
    }

    /// `bpf_get_attach_cookie`.
    pub(super) fn attach_cookie(&self) -> u64 {
        self.event().cookie
    }

    /// `bpf_get_current_comm`.
    pub(super) fn current_name(&mut self, state: &mut State, helper: Helper) -> Returned {
        let to = self.pointer_argument(helper, 1)?;
        let length = self.scalar(helper, 2)? as usize;
        let name = self.event().name.bytes();
        let last = length.saturating_sub(1);
        let mut bytes: Vec<u8> = name.take(last).collect();
        bytes.resize(length, 0);
        self.write_bytes(state, to, &bytes)?;
        Ok(0)
    }

    /// Up to `length` bytes at the third argument, which may point to the program's own memory.
    fn probed(&self, state: &State, helper: Helper, length: usize) -> Result<Vec<u8>, FaultKind> {
        let memory = match self.read(3)? {
            Value::Pointer(Pointer {
                region: Region::Context,
                offset,
            }) => self
                .event()
                .context
                .get(offset as usize..)
                .unwrap_or_default(),
            Value::Pointer(pointer) => {
                let mut bytes = vec![0; length];
                return self.read_bytes(state, pointer, &mut bytes).map(|()| bytes);
            }
            _ => self.event().memory(self.scalar(helper, 3)?),
        };
        Ok(memory[..length.min(memory.len())].to_vec())
    }

    /// `bpf_probe_read_kernel` and `_user`. Memory that the test doesn't have can't be read.
    pub(super) fn probe_read(&mut self, state: &mut State, helper: Helper) -> Returned {
        let to = self.pointer_argument(helper, 1)?;
        let length = self.scalar(helper, 2)? as usize;
        let read = Some(self.probed(state, helper, length)?).filter(|bytes| bytes.len() == length);
        let (bytes, result) = match read {
            Some(bytes) => (bytes, 0),
            None => (vec![0; length], Errno::EFAULT.result()),
        };
        self.write_bytes(state, to, &bytes)?;
        Ok(result)
    }

    /// `bpf_probe_read_kernel_str` and `_user_str`.
    pub(super) fn probe_read_text(&mut self, state: &mut State, helper: Helper) -> Returned {
        let to = self.pointer_argument(helper, 1)?;
        let length = self.scalar(helper, 2)? as usize;
        let memory = self.probed(state, helper, length)?;
        let end = memory.iter().position(|byte| *byte == 0);
        let last = length.saturating_sub(1);
        let text = match end {
            Some(end) => &memory[..end.min(last)],
            None if memory.len() >= last => &memory[..last],
            None => {
                self.write_bytes(state, to, &vec![0; length])?;
                return Ok(Errno::EFAULT.result());
            }
        };
        let mut bytes = text.to_vec();
        bytes.truncate(last);
        bytes.resize((bytes.len() + 1).min(length), 0);
        self.write_bytes(state, to, &bytes)?;
        Ok(bytes.len() as u64)
    }
}
