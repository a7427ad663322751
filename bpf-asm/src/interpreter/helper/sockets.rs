//! Helpers of `sockops` programs.

use super::{Helper, Returned};
use crate::interpreter::cpu::Cpu;
use crate::interpreter::map::Kind;
use crate::interpreter::state::State;

/// The offset of `bpf_sock_ops_cb_flags` in `struct bpf_sock_ops`.
const CALLBACKS_OFFSET: i64 = 84;
/// `BPF_SOCK_OPS_ALL_CB_FLAGS`.
const ALL_CALLBACKS: u64 = 0x7f;

impl Cpu {
    /// `bpf_sock_map_update`, `bpf_sock_hash_update`. An entry holds as much of the socket's cookie as fits.
    pub(super) fn insert_socket(&mut self, state: &mut State, helper: Helper) -> Returned {
        self.context_argument(helper, 1)?;
        let map = self.map_of_kind(state, helper, 2, &[Kind::SockMap, Kind::SockHash])?;
        let key = self.buffer_argument(state, helper, 3, state.maps[map].key_size as u64)?;
        let flags = self.scalar(helper, 4)?;
        let map = &mut state.maps[map];
        let mut cookie = self.event().socket.to_le_bytes().to_vec();
        cookie.resize(map.value_size, 0);
        Ok(super::maps::code(map.update(&key, &cookie, flags, None)))
    }

    /// `bpf_sock_ops_cb_flags_set`. It returns the flags that the kernel doesn't know.
    pub(super) fn set_callbacks(&mut self, helper: Helper) -> Returned {
        self.context_argument(helper, 1)?;
        let flags = self.scalar(helper, 2)? as u32;
        self.context
            .store(CALLBACKS_OFFSET, 4, u64::from(flags) & ALL_CALLBACKS)?;
        Ok(i64::from(flags.cast_signed()).cast_unsigned() & !ALL_CALLBACKS)
    }
}
