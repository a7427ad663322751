//! Sums the bytes that each process asks to read from and write to each regular file.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(Filetop)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct file {
        f_inode: &'static inode,
    }

    #[derive(Kernel)]
    struct inode {
        i_mode: u16,
        i_ino: u64,
        i_sb: &'static super_block,
    }

    #[derive(Kernel)]
    struct super_block {
        s_dev: u32,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Use {
        pub(crate) inode: u64,
        pub(crate) device: u32,
        pub(crate) process: u32,
    }

    /// The bytes that were read, and those that were written.
    pub(crate) const BYTES: Hash<Use, [u64; 2]> = Hash::lru("bytes", 10240);

    #[function]
    fn count(ctx: &Ctx<Fentry>, direction: usize) -> Option<()> {
        let inode = ctx.pointer::<file>(0).f_inode;
        if inode.i_mode & 0o170000 == 0o100000 {
            let key = Use {
                inode: inode.i_ino,
                device: inode.i_sb.s_dev,
                process: current_process(),
            };
            atomic_add(&mut BYTES.get_or_zeroed(&key)?[direction], ctx.argument(2));
        }
        Some(())
    }

    #[program(Fentry("vfs_read"))]
    pub(crate) fn reads(ctx: &Ctx<Fentry>) {
        count(ctx, 0);
    }

    #[program(Fentry("vfs_write"))]
    pub(crate) fn writes(ctx: &Ctx<Fentry>) {
        count(ctx, 1);
    }
}
