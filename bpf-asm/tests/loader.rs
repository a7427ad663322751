//! Loaders that all tests share. Each new one parses the kernel's BTF, which takes longer than most
//! tests.

use std::sync::{LazyLock, Mutex, PoisonError};

use aya::{Btf, Ebpf, EbpfError, EbpfLoader};

/// Whether the kernel has BTF for its own structs and functions.
pub(crate) fn has_btf() -> bool {
    std::path::Path::new("/sys/kernel/btf/vmlinux").exists()
}

/// The kernel's BTF. A test first asks [`has_btf`], or probes a hook that needs it.
pub(crate) static BTF: LazyLock<Btf> = LazyLock::new(|| Btf::from_sys_fs().unwrap());

/// As [`Ebpf::load`].
pub(crate) fn load_object(elf: &[u8]) -> Result<Ebpf, EbpfError> {
    static LOADER: LazyLock<Mutex<EbpfLoader<'_>>> = LazyLock::new(Mutex::default);
    LOADER
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .load(elf)
}

/// The same without the kernel's BTF, so that no field is relocated.
pub(crate) fn load_unrelocated(elf: &[u8]) -> Result<Ebpf, EbpfError> {
    static LOADER: LazyLock<Mutex<EbpfLoader<'_>>> = LazyLock::new(Mutex::default);
    let mut loader = LOADER.lock().unwrap_or_else(PoisonError::into_inner);
    // aya has no type for task storage. Without this, no kernel would seem to have it.
    loader.btf(None).allow_unsupported_maps().load(elf)
}
