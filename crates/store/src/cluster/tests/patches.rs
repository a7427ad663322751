//! Large values that change during a move.

use electrode_vr::SplitMix64;

use super::*;

impl Group {
    /// Runs commands without the detour through a snapshot, so that the store keeps the nodes that it shares.
    fn change(&mut self, lines: &str) {
        for line in lines.split(';') {
            let mut commands = Commands::default();
            commands.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            let unit = Unit {
                commands: commands.list(),
                ..Unit::default()
            };
            self.store.apply(&self.context, &unit.to_op(Marks::LONG, 1));
        }
    }
}

/// `#` is a place, and `$` a new text.
const CHANGES: &str = "sadd set $|srem set m#|hset hash m# $|hset hash $ 1|hdel hash m#|hpexpireat hash 90000 fields 1 m#|\
    hpersist hash fields 1 m#|zadd sorted # m#;zincrby sorted 1.5 m#|zrem sorted m#|zadd sorted 1 $|lpush list $|rpush list $|\
    lpop list 70|rpop list 3|lset list # $|linsert list before m# $|lrem list 0 m#|xadd stream * a $|xdel stream 1-#|\
    xreadgroup group g ann count 5 streams stream >|xack stream g 1-#|setrange string #0 $|append string $|pexpireat set 90000";

#[test]
fn only_the_changed_parts_of_large_values_are_sent_again() {
    const COUNT: usize = 6000;
    let members = |pattern: &str| many(COUNT, |it| pattern.replace('#', &it.to_string()), " ");
    let reads = "smembers set;pexpiretime set;hgetall hash;zrange sorted 0 -1 withscores;lrange list 0 -1;xrange stream - +;\
                 xpending stream g;hpexpiretime hash fields 6000 ".to_owned() + &members("m#");
    for (seed, batch_bytes) in [(1, 60), (2, 500), (3, 1 << 16)] {
        let (mut source, mut target) = pair("set small 1");
        (source.context.level, target.context.level) = (level::CHAINS, level::CHAINS);
        source.change(&format!(
            "sadd set {};hset hash {};zadd sorted {};rpush list {};{};xgroup create stream g 0;setrange string 900000 x;append string y",
            members("m#"),
            members("m# #"),
            members("# m#"),
            members("m#"),
            many(COUNT, |it| format!("xadd stream 1-{} a b", it + 1), ";"),
        ));
        let (mut copier, mut random) = (
            begin(&mut source, &mut target, batch_bytes).patching(),
            SplitMix64(seed),
        );
        let mut rounds = Vec::new();
        for round in 0..12 {
            let mut change = |source: &mut Group| {
                let all: Vec<_> = CHANGES.split('|').collect();
                let (kind, place) = (
                    random.next() as usize % all.len(),
                    random.next() as usize % COUNT,
                );
                source.change(
                    &all[kind]
                        .replace('#', &place.to_string())
                        .replace('$', &format!("new{place}")),
                );
            };
            (0..if round == 0 { 0 } else { 30 }).for_each(|_| change(&mut source));
            assert!(copier.follow(&source.store));
            copier.take_changes(false);
            let (mut bytes, mut left) = (0, if round == 11 { 0 } else { 20 });
            while !copier.is_round_over() {
                let op = copier.next_batch(1, source.store.elapsed(), false);
                assert_eq!(
                    Reply::decode(&target.store.apply(&target.context, &op)),
                    Reply::Done
                );
                bytes += op.len();
                // Clients write within a round too.
                if left > 0 {
                    change(&mut source);
                    assert!(copier.follow(&source.store));
                    left -= 1;
                }
            }
            rounds.push(bytes);
        }
        assert!(rounds[2..].iter().sum::<usize>() < rounds[0], "{rounds:?}");
        let content = |group: &mut Group| [group.run(&reads), group.run("get string")];
        let before = content(&mut source);
        for transition in [Transition::Freeze, Transition::Release] {
            let (step, seals) = (source.cluster().step, transition == Transition::Freeze);
            source.store.apply(
                &source.context,
                &Op::Advance { step, transition }.encode(1, false),
            );
            if seals {
                send_round(&mut copier, &source, &mut target, true);
            }
        }
        target.learn(&source);
        assert!(content(&mut target) == before, "seed {seed}");
    }
}
