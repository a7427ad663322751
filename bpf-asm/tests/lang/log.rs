//! Log messages are those of `format!`, and reach the `log` crate.

use std::sync::Mutex;

use bpf_asm::harness::Harness;
use bpf_asm::lang::*;

#[program(Xdp, otherwise = XDP_DROP)]
fn logs(ctx: &Ctx<Xdp>) -> u32 {
    let (bytes, n) = (&*ctx.bytes(), *ctx.packet::<i16>(0)?);
    error!(
        &ctx,
        "{{{n}}} {n:x} {n:#010X} {n:7} {n:07} {n:#b} {} {:?}",
        n < 0,
        n as u64
    );
    warn!(
        "{:i} {:i} {:i} {:mac}",
        ctx.packet::<Be32>(0)?,
        0x7f00_0001u32,
        [0u8; 16],
        bytes[..6]
    );
    info!(
        "{} {:x} {:?}",
        b"a\n\0b",
        bytes[..2],
        &bytes[..(n & 3) as usize]
    );
    debug!("{}", bytes[2..]);
    trace!("");
    XDP_PASS
}

fn packet() -> Vec<u8> {
    [&[0xfe, 0xff][..], &[b'a'; 200]].concat()
}

#[test]
fn messages_are_formatted_in_user_space() {
    let n = -2i16;
    let expected = [
        format!(
            "ERROR {{{n}}} {n:x} {n:#010X} {n:7} {n:07} {n:#b} true {}",
            n as u64
        ),
        "WARN 254.255.97.97 127.0.0.1 :: fe:ff:61:61:61:61".to_owned(),
        "INFO a\\n feff [254, 255]".to_owned(),
        format!("DEBUG {}", "a".repeat(128)),
        "TRACE ".to_owned(),
    ];
    let check = |mut reader: LogReader| {
        let records = std::iter::from_fn(|| reader.receive().unwrap());
        assert_eq!(
            records
                .map(|record| format!("{} {}", record.level, record.text))
                .collect::<Vec<_>>(),
            expected
        );
    };
    let harness = Harness::new([logs().unwrap()]).unwrap();
    harness.xdp("logs", packet()).unwrap();
    check(LogReader::open(&harness).unwrap());
    if electrode_testkit::require_root() {
        let mut ebpf = crate::hooks::load::load(&logs().unwrap()).unwrap();
        super::in_kernel(&mut ebpf, "logs", &packet());
        check(LogReader::open(&ebpf).unwrap());
    }
}

#[test]
fn slices_of_a_header_and_of_the_packet_are_logged_from_their_starts() {
    #[program(Tc, otherwise = TC_ACT_SHOT)]
    fn it(ctx: &Ctx<Tc>) -> u32 {
        let [start, len] = *ctx.packet::<[u8; 2]>(0)?;
        let (start, len) = (usize::from(start), usize::from(len));
        let header = ctx.packet::<[u8; 8]>(4)?;
        info!(
            "{:?} {:?}",
            header[start..][..len],
            ctx.bytes()[start..][..len]
        );
        TC_ACT_OK
    }
    let harness = Harness::new([it().unwrap()]).unwrap();
    let mut reader = LogReader::open(&harness).unwrap();
    for (extent, text) in [([3, 2], "[7, 8] [3, 4]"), ([8, 0], "[] []")] {
        let packet: Vec<u8> = extent.into_iter().chain(2..20).collect();
        harness.tc("it", packet).unwrap();
        assert_eq!(reader.receive().unwrap().unwrap().text, text);
    }
    super::helpers::loads(it());
}

#[test]
fn the_logger_gets_the_enabled_levels_with_their_place() {
    struct Lines(Mutex<Vec<u32>>);
    impl log::Log for Lines {
        fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
            metadata.target() == module_path!()
        }
        fn log(&self, record: &log::Record<'_>) {
            self.0
                .lock()
                .unwrap()
                .extend(record.line().filter(|_| self.enabled(record.metadata())));
        }
        fn flush(&self) {}
    }
    static LINES: Lines = Lines(Mutex::new(Vec::new()));
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Error);
    let harness = Harness::new([logs().unwrap()]).unwrap();
    harness.xdp("logs", packet()).unwrap();
    LogReader::open(&harness).unwrap().flush().unwrap();
    assert_eq!(*LINES.0.lock().unwrap(), [11]);
}

#[test]
fn a_log_whose_messages_have_all_vanished_is_empty() {
    #[function]
    fn report(ctx: &Ctx<Xdp>) {
        debug!("{} bytes", ctx.packet_len());
    }
    #[program(Xdp)]
    fn it(ctx: &Ctx<Xdp>, verbose: bool) -> u32 {
        if verbose {
            report(ctx);
        }
        XDP_PASS
    }
    for verbose in [true, false] {
        let has_message = |mut log: LogReader| log.receive().unwrap().is_some();
        let harness = Harness::new([it(verbose).unwrap()]).unwrap();
        harness.xdp("it", packet()).unwrap();
        assert_eq!(has_message(LogReader::open(&harness).unwrap()), verbose);
        if electrode_testkit::require_root() {
            let mut ebpf = crate::hooks::load::load(&it(verbose).unwrap()).unwrap();
            super::in_kernel(&mut ebpf, "it", &packet());
            let log = LogReader::open(&ebpf).unwrap();
            assert!(log.descriptor().is_some());
            assert_eq!(has_message(log), verbose);
        }
    }
}

#[test]
fn text_and_the_names_of_variants_are_logged() {
    #[derive(Typed)]
    enum Verdict {
        Allowed = -1,
        Refused = 10,
    }
    #[derive(Typed)]
    enum Header<'p> {
        Missing,
        Present(&'p u8),
    }
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, name: &str) -> u32 {
        let is_odd = *ctx.packet::<u8>(0)? & 1 == 1;
        let verdict = if is_odd {
            Verdict::Refused
        } else {
            Verdict::Allowed
        };
        let mut header = Header::Missing;
        if is_odd {
            header = Header::Present(ctx.packet(1)?);
        }
        info!(
            "{} {verdict} {header:?} {}",
            if is_odd { "odd" } else { "even" },
            build_time!(name.as_bytes())
        );
        XDP_PASS
    }
    let harness = Harness::new([it("eth0").unwrap()]).unwrap();
    let mut log = LogReader::open(&harness).unwrap();
    for (byte, text) in [
        (1, "odd Refused Present eth0"),
        (2, "even Allowed Missing eth0"),
    ] {
        harness.xdp("it", [byte, 0]).unwrap();
        assert_eq!(log.receive().unwrap().unwrap().text, text);
    }
    super::helpers::loads(it("eth0"));
}
