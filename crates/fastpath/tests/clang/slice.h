/* The same as src/programs/slice.rs; the numbered steps are those of docs/internals/fast-path.md, "Slices". */

enum { FIELD_BITS = 24 };

INLINE u64 slice_word(u64 generation, u64 op, u64 left) {
    return generation << 2 * FIELD_BITS | (op & ((1 << FIELD_BITS) - 1)) << FIELD_BITS | left;
}

SEC("xdp")
int slice(struct xdp_md *ctx) {
    struct shared *shared = shared_words();
    if (!shared)
        return XDP_PASS;
    struct packet packet = PACKET(ctx);
    struct parsed parsed;
    if (!parse(packet, &parsed))
        return leave(dispatch_foreign, XDP_PASS);
    struct header *header = packet.data + parsed.udp + 8;
    if (SHORT(packet, header))
        return leave(dispatch_foreign, XDP_PASS);

    /* Step 1. */
    u64 tail = ordered(&shared->tail);
    u64 generation = tail >> OP_BITS, last_op = tail & OP_MASK;
    struct block *block = &shared->blocks[generation & 1];
    u64 current_view = block->view, flags = block->flags;
    u32 primary = block->primary, index = block->index;
    struct frame frame = {parsed.ip, parsed.udp, parsed.family, {block->key[0], block->key[1]}};
    if (UNLIKELY(block->generation != generation || !(flags & FLAG_STORE)))
        return leave(prepare_fenced, XDP_PASS);
    if (UNLIKELY(header->group != block->group))
        return leave(prepare_group, XDP_PASS);
    u64 sender = header->sender;
    if (sender >= PEERS)
        return leave(prepare_index, XDP_DROP);
    if (UNLIKELY(!is_peer(&block->peers[sender], parsed.family, &parsed.source)))
        return leave(prepare_source, XDP_DROP);
    if (UNLIKELY(header->view > current_view))
        return leave(prepare_newer, XDP_PASS);

    u64 op = header->op, offset = header->first >> 32, left = header->first & 0xffffffff;
    u64 bytes = parsed.payload - HEADER_BYTES, padded = (left + 7) & ~7ull;
    if (UNLIKELY(!op || op > OP_MASK || header->commit > OP_MASK || !bytes || bytes & 7 || bytes > padded ||
                 left > LONGEST_IN_SLICES))
        return leave(prepare_malformed, XDP_DROP);
    if (UNLIKELY(parsed.payload > MESSAGE_BYTES))
        return leave(prepare_large, XDP_PASS);
    if (!offset) {
        struct entry *entry = packet.data + parsed.udp + 8 + HEADER_BYTES;
        if (SHORT(packet, entry) || left != entry->length + sizeof(*entry))
            return leave(prepare_malformed, XDP_DROP);
    }
    int is_last = bytes == padded;
    if (is_last) {
        u64 at = parsed.udp + HEADER_BYTES + bytes - 8;
        if (at > UDP_MAX + MESSAGE_BYTES)
            return leave(prepare_malformed, XDP_DROP);
        u64 *word = packet.data + at + 8;
        if (SHORT_IN_LOOP(packet, word) || *word >> (((left - 1) & 7) << 3) >> 8)
            return leave(prepare_malformed, XDP_DROP);
    }
    u64 claimed = header->check, check;
    if (!check_of(ctx, &parsed, frame.key, &check))
        return leave(prepare_malformed, XDP_DROP);
    if (UNLIKELY(claimed != check))
        return block->flags & FLAG_OTHER_KEY ? leave(prepare_other_key, XDP_PASS) : leave(prepare_check, XDP_DROP);
    READ_AGAIN();
    packet = PACKET(ctx);
    header = packet.data + parsed.udp + 8;
    if (SHORT(packet, header))
        return leave(prepare_malformed, XDP_DROP);
    if (UNLIKELY(header->view < current_view))
        return older_view(shared);
    if (UNLIKELY(header->sender != primary))
        return leave(prepare_index, XDP_DROP);

    if (op <= last_op) {
        if (!is_last)
            return leave(prepare_slice_again, XDP_DROP);
        add(prepare_duplicate, 1);
        if (UNLIKELY(ordered(&shared->tail) >> OP_BITS != generation || !(flags & FLAG_ANSWER)))
            return leave(prepare_fenced, XDP_PASS);
        return answer_prepare(ctx, &frame, index, flags, last_op);
    }
    if (UNLIKELY(op > last_op + 1))
        return leave(prepare_gap, XDP_PASS);
    /* Step 2. */
    u64 before = shared->slice;
    if (UNLIKELY(offset && before != slice_word(generation, op, left)))
        return leave(prepare_apart, XDP_PASS);
    /* Step 3. */
    u64 words = MESSAGE_BYTES / 8;
    struct record *record = ringbuf_reserve(&ring, sizeof(*record) + 8 * words, 0);
    if (UNLIKELY(!record))
        return leave(prepare_full, XDP_PASS);
    record->generation = generation | (is_last ? 0 : RECORD_SLICE);
    if (!copied(ctx, &parsed, record, words)) {
        ringbuf_discard(record, RB_NO_WAKEUP);
        return leave(prepare_malformed, XDP_DROP);
    }
    /* Step 4. */
    u64 after = slice_word(generation, op, is_last ? 0 : left - bytes);
    if (UNLIKELY(compare_exchange(&shared->slice, before, after) != before)) {
        ringbuf_discard(record, RB_NO_WAKEUP);
        return leave(prepare_race, XDP_PASS);
    }
    if (!is_last) {
        submit(shared, record, words);
        add(prepare_slice, 1);
        return flags & FLAG_ANSWER ? XDP_DROP : XDP_PASS;
    }
    /* Step 5. */
    if (UNLIKELY(compare_exchange(&shared->tail, tail, generation << OP_BITS | op) != tail)) {
        ringbuf_discard(record, RB_NO_WAKEUP);
        return leave(prepare_race, XDP_PASS);
    }
    submit(shared, record, words);
    add(prepare_stored, 1);
    if (UNLIKELY(!(flags & FLAG_ANSWER)))
        return XDP_PASS;
    return answer_prepare(ctx, &frame, index, flags, op);
}
