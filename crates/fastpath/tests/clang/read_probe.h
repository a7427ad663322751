/* The same as src/programs/read_probe.rs. */

SEC("xdp")
int read_probe(struct xdp_md *ctx) {
    struct packet packet = PACKET(ctx);
    struct parsed parsed;
    if (!parse(packet, &parsed))
        return leave(dispatch_foreign, XDP_PASS);
    struct header *header = packet.data + parsed.udp + 8;
    if (SHORT(packet, header))
        return leave(dispatch_foreign, XDP_PASS);
    if (parsed.payload != HEADER_BYTES)
        return leave(read_probe_malformed, XDP_DROP);
    if (UNLIKELY(header->op))
        return leave(read_probe_bypassed, XDP_PASS);

    struct shared *shared = shared_words();
    if (!shared)
        return XDP_PASS;
    u64 generation = ordered(&shared->tail) >> OP_BITS;
    struct block *block = &shared->blocks[generation & 1];
    u64 current_view = block->view;
    u32 primary = block->primary, index = block->index;
    struct frame frame = {parsed.ip, parsed.udp, parsed.family, {block->key[0], block->key[1]}};
    if (UNLIKELY(block->generation != generation || !(block->flags & FLAG_STORE)))
        return leave(read_probe_fenced, XDP_PASS);
    if (UNLIKELY(header->group != block->group))
        return leave(read_probe_group, XDP_PASS);
    u64 sender = header->sender;
    if (UNLIKELY(sender >= block->replicas || sender == index || sender >= PEERS))
        return leave(read_probe_index, XDP_DROP);
    if (UNLIKELY(!is_peer(&block->peers[sender], parsed.family, &parsed.source)))
        return leave(read_probe_source, XDP_DROP);
    if (UNLIKELY(!header_verifies(header, frame.key, block)))
        return leave(read_probe_check, XDP_DROP);
    if (UNLIKELY(header->view != current_view || sender != primary))
        return leave(read_probe_view, XDP_PASS);
    if (UNLIKELY(shared->owner & OWNER_DIED))
        return leave(read_probe_dead, XDP_DROP);
    if (UNLIKELY(ordered(&shared->tail) >> OP_BITS != generation))
        return leave(read_probe_fenced, XDP_PASS);

    header = turned(packet, &frame);
    if (UNLIKELY(!header))
        goto failed;
    header->kind = MESSAGE_READ_PROBE_OK;
    header->sender = index;
    header->flags = 0;
    if (UNLIKELY(!signed_answer(packet, &frame, header)))
        goto failed;
    return leave(read_probe_answered, XDP_TX);
failed:
    return leave(read_probe_unanswered, XDP_DROP);
}
