//! Drops a TLS ClientHello (RFC 8446) whose server name is blocked. The name has to be in the first segment.

#[bpf_asm::tool(ServerNames)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    use super::super::headers::{Ethernet, IPV4, Ipv4, TCP};

    /// The blocked names, in lower case and padded with zeros, each with a count of its packets.
    pub(crate) const BLOCKED: Hash<[u8; 64], u64> = Hash::new("blocked_names", 1024);

    #[derive(Typed)]
    enum Skipped {
        NoHello,
        NoName { extension_bytes: usize },
    }

    #[function]
    fn tcp_payload(frame: &[u8]) -> Option<&[u8]> {
        let (ethernet, packet) = split_as::<Ethernet>(frame)?;
        let (ip, _) = split_as::<Ipv4>(packet)?;
        if ethernet.ethertype != IPV4 || ip.protocol != TCP {
            return None;
        }
        let segment = packet.get(usize::from(ip.version_length & 15) * 4..)?;
        segment.get(usize::from(segment.get(12)? >> 4) * 4..)
    }

    /// A vector with a length of 16 bits, and the bytes after it.
    #[function]
    fn vector(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let (len, rest) = split_as::<Be16>(bytes)?;
        rest.split_at_checked(len.get().into())
    }

    #[function]
    fn extensions(record: &[u8]) -> Option<&[u8]> {
        let [22, 3, _, _, _, 1, hello @ ..] = record else {
            return None;
        };
        let (session_id, rest) = hello.get(37..)?.split_first()?;
        let (_cipher_suites, rest) = vector(rest.get(usize::from(*session_id)..)?)?;
        let (compressions, rest) = rest.split_first()?;
        rest.get(usize::from(*compressions) + 2..)
    }

    #[function]
    fn server_name(record: &[u8]) -> Result<&[u8], Skipped> {
        let mut rest = extensions(record).ok_or(Skipped::NoHello)?;
        let extension_bytes = rest.len();
        for _ in 0..32 {
            let Some((kind, after)) = split_as::<Be16>(rest) else {
                break;
            };
            let Some((content, after)) = vector(after) else {
                break;
            };
            if *kind == 0 {
                return content.get(5..).ok_or(Skipped::NoHello);
            }
            rest = after;
        }
        Err(Skipped::NoName { extension_bytes })
    }

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn server_names(ctx: &Ctx<Xdp>) -> u32 {
        match server_name(tcp_payload(ctx.bytes())?) {
            Ok(name) => {
                let mut key = [0; 64];
                for (to, from) in key.iter_mut().zip(name) {
                    *to = from.to_ascii_lowercase();
                }
                atomic_add(BLOCKED.get_mut(&key)?, 1);
                info!("blocked {key}");
                return XDP_DROP;
            }
            Err(Skipped::NoName { extension_bytes }) => {
                debug!("no name in {extension_bytes} bytes")
            }
            Err(Skipped::NoHello) => {}
        }
        XDP_PASS
    }
}
