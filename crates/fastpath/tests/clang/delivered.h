/* The same as src/programs/delivered.rs. */

enum { KEEP = -1, FROM_IP_HEADER = 1 };

static long (*const load_relative)(struct skb *, u32, void *, u32, u32) = (void *)68;

SEC("socket")
int delivered(struct skb *ctx) {
    struct shared *shared = shared_words();
    if (!shared)
        return KEEP;
    struct block *block = &shared->blocks[shared->tail >> OP_BITS & 1];
    u32 family = block->peers[block->index & (PEERS - 1)].family;
    union {
        struct { struct ipv4 ip; struct udp udp; } v4;
        struct { struct ipv6 ip; struct udp udp; } v6;
    } headers = {};
    struct address source;
    if (family == 4) {
        if (load_relative(ctx, 0, &headers, sizeof headers.v4, FROM_IP_HEADER))
            return KEEP;
        source = (struct address){{headers.v4.ip.source, 0}, headers.v4.udp.source};
    } else {
        if (load_relative(ctx, 0, &headers, sizeof headers.v6, FROM_IP_HEADER))
            return KEEP;
        source = (struct address){{headers.v6.ip.source[0], headers.v6.ip.source[1]}, headers.v6.udp.source};
    }
#pragma clang loop unroll(disable)
    for (u64 at = 0; at < PEERS && at < block->replicas; at++) {
        if (!is_peer(&block->peers[at], family, &source))
            continue;
        u64 before = shared->paths[at];
        if (before > PATH_CLOSED) {
            compare_exchange(&shared->paths[at], before, ktime_coarse_ns() + PATH_OPEN_NS);
            add(delivered_renewed, 1);
        }
        break;
    }
    return KEEP;
}
