//! Counts the names that a DNS server is asked for, by a loop over the letters of each question.

#[bpf_asm::tool(DnsNames)]
pub(crate) mod bpf {
    use super::super::headers::{Ports, TRANSPORT, UDP, transport};
    use bpf_asm::lang::*;

    /// The letters that are read of a name, lengths included.
    const MOST: usize = 64;
    /// The start of the question's name, behind the headers of UDP and DNS (RFC 1035, section 4.1).
    const QUESTION: usize = TRANSPORT + 8 + 12;

    /// A name is in small letters, with dots, and zeros behind it.
    pub(crate) const NAMES: Hash<[u8; MOST], u64> = Hash::lru("names", 16384);

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn dns_names(ctx: &Ctx<Xdp>) -> u32 {
        let (_, udp) = transport::<_, Ports>(ctx, UDP)?;
        if udp.destination != 53 {
            return XDP_PASS;
        }
        // A name is a row of labels, each behind its length. An empty one ends it.
        let (mut name, mut left) = ([0; MOST], 0u8);
        for at in 0..MOST {
            let Some(&mut letter) = ctx.packet::<u8>(QUESTION + at) else {
                break;
            };
            let text = match (left, letter) {
                (0, 0) => break,
                (0, length) => {
                    left = length;
                    b'.'
                }
                _ => {
                    left -= 1;
                    letter.to_ascii_lowercase()
                }
            };
            // No dot stands before the first label.
            if at > 0 {
                name[(at - 1) % MOST] = text;
            }
        }
        atomic_add(NAMES.get_or_zeroed(&name)?, 1);
        XDP_PASS
    }
}
