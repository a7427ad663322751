//! The keys with which the set-up `full` nearly reaches its memory limit.

use electrode_lab::TestGroup;
use electrode_testkit::setup::Setup;
use redis::InfoDict;

use crate::redis::harness::Addresses;

/// Their database. KEYS, DBSIZE and native clients don't see them.
const DATABASE: u8 = 15;

const VALUE_BYTES: u64 = 250_000;

/// What is left for a test's own data under `noeviction`. Under a `volatile` policy they displace the ballast.
const ROOM_BYTES: u64 = 16 << 20;

pub(super) fn store(group: &TestGroup) {
    let evicts = Setup::current() == Setup::FullVolatile;
    let room = if evicts { 0 } else { ROOM_BYTES };
    let client = redis::Client::open(Addresses::of(group).url(0)).unwrap();
    let fill = || {
        let mut connection = group.poll("the Redis port", || client.get_connection().ok());
        redis::cmd("SELECT")
            .arg(DATABASE)
            .exec(&mut connection)
            .unwrap();
        loop {
            // The read brings this replica's INFO up to date.
            let stored: u64 = redis::cmd("DBSIZE").query(&mut connection).unwrap();
            let free = group.poll("the memory limit", || {
                let info: InfoDict = redis::cmd("INFO").query(&mut connection).unwrap();
                let limit = info
                    .get::<u64>("maxmemory_footprint")
                    .filter(|bytes| *bytes > 0)?;
                Some(limit.saturating_sub(info.get("used_memory_footprint")?))
            });
            // A value takes more than its length, so each round fills at most half of the rest.
            let count = (free.saturating_sub(room) / VALUE_BYTES / 2).min(64);
            if count == 0 {
                return;
            }
            let mut pipeline = redis::pipe();
            for key in (stored..stored + count).map(|number| format!("ballast:{number}")) {
                // This takes memory at each replica, and little of the network and the log. Zeros alone would share their memory.
                pipeline.cmd("SETRANGE").arg(&key).arg(VALUE_BYTES).arg("x");
                pipeline.cmd("BITOP").arg(&["NOT", &key, &key]);
                if evicts {
                    pipeline.expire(&key, 86_400);
                }
            }
            pipeline.exec(&mut connection).unwrap();
        }
    };
    group.client.in_namespace(fill).unwrap();
    let resident = group.memory_mib(0, "RssAnon").unwrap();
    assert!(
        resident > super::SMALL_LIMIT_MIB / 2,
        "the ballast takes only {resident} MiB"
    );
}
