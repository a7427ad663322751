//! Records of any length in user space.

use std::time::Duration;

use super::{AccessError, EventReader, Maps};
use crate::builder::{PerfEventArray, RingBuf};

/// The reader of a [`RingBuf`] or a [`PerfEventArray`]. A map has only one.
///
/// The kernel pads the records of a perf event array with up to 7 bytes, and keeps their order only for each CPU.
#[derive(Debug)]
pub struct Records(EventReader<u8>);

macro_rules! opens {
    ($($map:ident)*) => {$(
        impl $map {
            /// Opens it in user space.
            ///
            /// # Errors
            /// No loaded program uses a map with this name and this type.
            pub fn open(&self, maps: &impl Maps) -> Result<Records, AccessError> {
                EventReader::new(maps, self.definition()).map(Records)
            }
        }
    )*};
}
opens! { PerfEventArray RingBuf }

impl Records {
    /// Takes the oldest record, without waiting for one. [`Data::from_prefix`](crate::lang::Data::from_prefix) gives it a type.
    ///
    /// # Errors
    /// The interpreter refuses.
    pub fn receive(&mut self) -> Result<Option<Vec<u8>>, AccessError> {
        self.0.receive_bytes()
    }

    /// The same, and waits this long for one. A harness doesn't wait.
    ///
    /// # Errors
    /// The kernel or the interpreter refuses.
    pub fn receive_timeout(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, AccessError> {
        self.0.wait_with(timeout, |bytes| Ok(bytes.to_vec()))
    }

    /// The records as they arrive, as by [`EventReader::iter`].
    pub fn iter(&mut self) -> impl Iterator<Item = Result<Vec<u8>, AccessError>> {
        std::iter::from_fn(|| self.receive_timeout(Duration::MAX).transpose())
    }

    /// The descriptor that is readable while there is a record. A harness and a perf event array have none.
    #[cfg(feature = "kernel")]
    #[must_use]
    pub fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
        self.0.descriptor()
    }
}
