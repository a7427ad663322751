//! Calls with other limits than those of a pipeline.

use electrode_vr::{ClientId, Context, OpNumber, Pieces, StateMachine, UnixTime};

use super::super::{Call, Failure};
use super::{ask, run_within};
use crate::Kv;
use crate::kv::{KvOp, KvResult, MAX_REDIS_KEY_BYTES, MAX_REDIS_VALUE_BYTES};

#[test]
fn lpos_takes_the_steps_for_the_whole_list_only_below_level_6() {
    let mut kv = Kv::default();
    (0..2000).for_each(|n| _ = ask(&mut kv.space, &format!("rpush l {n}")));
    for (level, element, steps) in [(5, "9", 2000), (6, "9", 10), (6, "none", 2000)] {
        let (mut call, words) = (
            Call::new(0, false, level),
            [b"lpos", &b"l"[..], element.as_bytes()],
        );
        call.begin(&words).unwrap();
        super::run(&mut super::Access::Write(&mut kv.space), &mut call, None).unwrap();
        assert!(
            call.spent().abs_diff(steps) < 50,
            "{} at level {level}",
            call.spent()
        );
    }
}

#[test]
fn a_command_beyond_a_limit_changes_nothing_and_works_with_a_higher_one() {
    let mut kv = Kv::default();
    for n in 0..2000 {
        for line in [
            format!("rpush l {}", n % 2),
            format!("sadd s {n}"),
            format!("zadd z {n} {n}"),
            format!("hset h {n} v"),
            format!("xadd x 1-{n} a b"),
            format!("set k{n} v"),
        ] {
            ask(&mut kv.space, &line);
        }
    }
    ask(&mut kv.space, "xgroup create x g 0");
    ask(&mut kv.space, "xreadgroup group g c streams x >");
    ask(&mut kv.space, "setrange chunks 200000 x");
    ask(&mut kv.space, "bitop not text chunks");
    let lines = "smembers s,hgetall h,keys *,lrange l 0 -1,lrem l 0 1,lpop l 1900,ltrim l 900 -1,spop s 1900,\
        zremrangebyscore z 1 1900,zpopmin z 1900,sunionstore t s s,zunionstore t 2 s z,zrangestore t z 0 -1,\
        xrange x - +,xtrim x maxlen 1,xgroup destroy x g,xautoclaim x g d 0 0 count 2000,getdel text,\
        getset text v,set text v get,getex text ex 9,append text v,setbit text 1 1,bitop not t text,\
        bitfield text set u8 0 1,getdel chunks,setbit chunks 99999999 1";
    for line in lines.split(',') {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let mut space = kv.space.clone();
        let failure = run_within(&mut space, 500, 100_000, &words).expect_err(line);
        assert!(
            matches!(failure, Failure::TooCostly | Failure::TooLong),
            "{line}"
        );
        assert_eq!(space.state(), kv.space.state(), "{line}");
        run_within(&mut space, 1 << 20, 1 << 20, &words).expect(line);
    }
}

#[test]
fn errors_name_the_limit_that_applied() {
    let call = Call::new(0, false, 2).with_limits(1000, 256 << 20);
    assert!(
        call.text_of(&Failure::TooLong)
            .contains("longer than 256 MiB")
    );
    assert!(call.text_of(&Failure::TooCostly).contains("1000 steps"));
    let old = Call::new(0, false, 1);
    assert_eq!(old.text_of(&Failure::TooCostly), Failure::TooCostly.text());
    assert!(old.check_length(1_024_001).is_err() && call.check_length(1_024_001).is_ok());
}

#[test]
fn long_keys_and_strings_reach_snapshots_and_stall_no_native_reader() {
    let mut kv = Kv::default();
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(2);
    kv.advance(&context);
    let zeros = vec![0; MAX_REDIS_VALUE_BYTES + 1];
    let mut set = |steps, key, value| {
        let words = [b"mset", &zeros[..key], &zeros[..value]];
        run_within(&mut kv.space, steps, 1000, &words).map(drop)
    };
    let error = |text| Err(Failure::error(text));
    assert_eq!(
        set(9, MAX_REDIS_KEY_BYTES + 1, 1),
        error("ERR a key is longer than 65536 bytes")
    );
    assert_eq!(
        set(9, 1, zeros.len()),
        error("ERR string exceeds maximum allowed size (67108864 bytes)")
    );
    assert_eq!(set(9, 1, 2 << 20), Err(Failure::TooCostly));
    assert_eq!(set(1 << 20, MAX_REDIS_KEY_BYTES, 2 << 20), Ok(()));
    kv.advance(&context);
    let mut copy = Kv::default();
    copy.add(&kv.piece(0, usize::MAX)).unwrap();
    assert!(copy == kv);
    let (prefix, after, limit) = (&[][..], None, 9);
    let found = kv
        .read(
            &KvOp::Scan {
                prefix,
                after,
                limit,
            }
            .encode(),
        )
        .unwrap();
    let (entries, more) = (vec![(&zeros[..MAX_REDIS_KEY_BYTES], None)], false);
    assert!(KvResult::decode(&found) == Ok(KvResult::Entries { entries, more }));
    let told = kv
        .read(
            &KvOp::Changes {
                prefix,
                after: Some(0),
            }
            .encode(),
        )
        .unwrap();
    assert!(matches!(
        KvResult::decode(&told),
        Ok(KvResult::Changes { upto: 1, .. })
    ));
}
