//! How long reads of files take: a histogram by powers of two, of all processes. Entry 12 of the
//! map `reads` has the number of reads that took 2 to 4 microseconds.

#[bpf_asm::tool(ReadLatency)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    /// By thread: when its read began, in nanoseconds.
    const BEGUN: Hash<u32, u64> = Hash::lru("begun", 16384);
    /// By the number of bits of their nanoseconds: how many reads there were.
    pub(crate) const READS: Array<u64> = Array::new("reads", 65);

    #[program(Fentry("vfs_read"))]
    pub(crate) fn read_begins(_ctx: &Ctx<Fentry>) {
        BEGUN.insert(&current_thread(), &ktime_ns());
    }

    #[program(Fexit("vfs_read"))]
    pub(crate) fn read_ends(_ctx: &Ctx<Fexit>) {
        let thread = current_thread();
        let begun = *BEGUN.get(&thread)?;
        let bits = u64::BITS - (ktime_ns() - begun).leading_zeros();
        BEGUN.remove(&thread);
        atomic_add(READS.get_mut(bits)?, 1);
    }
}
