/* The same as src/programs/dispatch.rs. */

/* For the programs that it goes on in, should they be interpreted. */
enum { CLAIMED_WORDS = 48 };

SEC("xdp")
int dispatch(struct xdp_md *ctx) {
    volatile u64 claimed[CLAIMED_WORDS];
    claimed[0] = 0;
    struct packet packet = PACKET(ctx);
    struct parsed parsed;
    if (!parse(packet, &parsed))
        return leave(dispatch_foreign, XDP_PASS);
    struct header *header = packet.data + parsed.udp + 8;
    if (SHORT(packet, header) || header->magic != MAGIC || header->version != VERSION)
        return leave(dispatch_foreign, XDP_PASS);
    if (parsed.payload != (u64)header->length + HEADER_BYTES)
        return leave(dispatch_foreign, XDP_PASS);

    struct shared *shared = shared_words();
    if (!shared)
        return XDP_PASS;
    u64 generation = ordered(&shared->tail) >> OP_BITS;
    struct block *block = &shared->blocks[generation & 1];
    if (!is_peer(&block->peers[block->index & (PEERS - 1)], parsed.family, &parsed.destination))
        return leave(dispatch_foreign, XDP_PASS);
    struct ethernet *ethernet = packet.data;
    u64 mac = *(u32 *)ethernet->destination | (u64) * (u16 *)(ethernet->destination + 4) << 32;
    if (mac != shared->mac && shared->mac)
        return leave(dispatch_foreign, XDP_PASS);

    u64 sender = header->sender;
    if (sender < PEERS && UNLIKELY(shared->paths[sender] - 1 <= ktime_coarse_ns()))
        return leave(dispatch_closed, XDP_PASS);

    u8 kind = header->kind;
    if (kind == MESSAGE_PREPARE) {
        add(dispatch_prepare, 1);
        tail_call(ctx, &programs, PROGRAM_PREPARE);
        return XDP_PASS;
    }
    if (kind == MESSAGE_SLICE) {
        add(dispatch_slice, 1);
        tail_call(ctx, &programs, PROGRAM_SLICE);
        return XDP_PASS;
    }
    if (kind == MESSAGE_PREPARE_OK || kind == MESSAGE_PREPARE_HELD) {
        add(dispatch_prepare_ok, 1);
        if (shared->delegation & UNDECIDED)
            tail_call(ctx, &programs, PROGRAM_CONFIRM);
        tail_call(ctx, &programs, PROGRAM_PREPARE_OK);
        return XDP_PASS;
    }
    if (kind == MESSAGE_READ_PROBE) {
        add(dispatch_read_probe, 1);
        tail_call(ctx, &programs, PROGRAM_READ_PROBE);
        return XDP_PASS;
    }
    if (UNLIKELY(kind == MESSAGE_ALIVE)) {
        add(dispatch_alive, 1);
        tail_call(ctx, &programs, PROGRAM_ALIVE);
        return XDP_PASS;
    }
    add(dispatch_other, 1);
    if (header->flags & FLAG_KERNEL && header->request >> 63)
        tail_call(ctx, &programs, PROGRAM_LOOKUP);
    return XDP_PASS;
}
