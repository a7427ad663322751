//! The primary's CPU time for each command, on values of two sizes, beside Valkey with two replicas.

use anyhow::Result;
use electrode_load::median;
use redis::{Cmd, Connection, Value};

use super::servers::{self, Servers, Setup, cpu_time};
use super::zones::NEAR;
use crate::Options;
use crate::table::{Cell, Table};

const CALLS: &str = include_str!("commands.txt");

/// The elements of a collection. A string has a hundred bytes for each.
const SIZES: [usize; 2] = [100, 10_000];

/// So the connections to both sides stay within 1,024 open files.
const ELEMENTS_PER_WAITER: usize = 25;

/// A pipeline has as many calls as take so many nanoseconds, within these bounds.
const PIPELINE_NS: f64 = 2e6;
const MOST_CALLS: usize = 256;
const MOST_COPIES: [usize; 2] = [32, 4];

const LIBRARY: &str = "#!lua name=bench\nredis.register_function{function_name='one', \
                       callback=function() return 1 end, flags={'no-writes'}}";

fn calls() -> impl Iterator<Item = &'static str> {
    CALLS.lines().filter(|line| !line.starts_with('#'))
}

/// A connection to a primary that has values of one size.
struct Side {
    connection: Connection,
    primary: u32,
    size: usize,
    /// The other clients, from the first call on that needs them.
    crowd: Vec<Connection>,
}

impl Side {
    fn new(servers: &Servers, size: usize) -> Result<Side> {
        let (connection, primary) = (servers.redis_connection()?, servers.process_ids()?[0]);
        let mut side = Side {
            connection,
            primary,
            size,
            crowd: Vec::new(),
        };
        let mut lines = vec![format!(
            "flushall ; set s $V ; setbit s2 {} 1 ; xgroup create q g 0 mkstream",
            800 * size - 1
        )];
        for at in 1..=size {
            let (half, [east, north]) = (
                at + size / 2,
                [at % 100, at / 100].map(|it| it as f64 / 10.0),
            );
            lines.push(format!(
                "hset h f{at} v{at} ; hset he f{at} v{at} ; rpush l e{at} ; sadd t m{at} ; sadd t2 m{half} ; \
                 zadd z {at} m{at} ; zadd z2 {at} m{half} ; zadd y 0 m{at} ; xadd q {at} f v{at} ; xadd q2 {at} f v ; \
                 pfadd u e{at} ; pfadd u2 e{half} ; geoadd p {east} {north} m{at} ; set k{at} v{at}"
            ));
        }
        lines.push("xreadgroup group g c streams q >".into());
        for lines in lines.chunks(100) {
            let commands = side.commands(&lines.join(" ; "), "")?;
            side.run(&commands, 1)?;
        }
        redis::cmd("function")
            .arg(&["load", "replace", LIBRARY])
            .exec(&mut side.connection)?;
        Ok(side)
    }

    /// Adds a channel and a consumer for each element, and blocked clients.
    fn gather_crowd(&mut self, servers: &Servers) -> Result<()> {
        let mut subscriber = Side {
            connection: servers.redis_connection()?,
            crowd: Vec::new(),
            ..*self
        };
        for first in (0..self.size).step_by(SIZES[0]) {
            for (side, start) in [
                (&mut subscriber, "subscribe"),
                (&mut *self, "xgroup createconsumer q g"),
            ] {
                let lines: Vec<_> = (first..first + SIZES[0])
                    .map(|at| format!("{start} c{at}"))
                    .collect();
                let commands = side.commands(&lines.join(" ; "), "")?;
                side.run(&commands, 1)?;
            }
        }
        self.crowd.push(subscriber.connection);
        for at in 0..self.size / ELEMENTS_PER_WAITER {
            let mut waiter = servers.redis_connection()?;
            waiter.send_packed_command(format!("blpop empty empty{at} 0\r\n").as_bytes())?;
            self.crowd.push(waiter);
        }
        self.settle()
    }

    /// The bytes of a line's commands, and their number. `copy` is the key for `$K`.
    fn commands(&mut self, line: &str, copy: &str) -> Result<(Vec<u8>, usize)> {
        let (mut bytes, mut count) = (Vec::new(), 0);
        for words in line.split(" ; ") {
            let mut command = Cmd::new();
            for word in words.split(' ') {
                match word {
                    "$V" => command.arg("v".repeat(100 * self.size)),
                    "$D" => command.arg(self.dump("h")?),
                    "$K" => command.arg(copy),
                    _ => command.arg(
                        word.replace("$N", &self.size.to_string())
                            .replace("$M", &(self.size / 2).to_string()),
                    ),
                };
            }
            bytes.extend(command.get_packed_command());
            count += 1;
        }
        Ok((bytes, count))
    }

    fn dump(&mut self, key: &str) -> Result<Vec<u8>> {
        Ok(redis::cmd("dump").arg(key).query(&mut self.connection)?)
    }

    /// Sends commands so many times in one pipeline. Returns the primary's CPU time in nanoseconds.
    fn run(&mut self, (bytes, count): &(Vec<u8>, usize), times: usize) -> Result<f64> {
        let (pipeline, before) = (bytes.repeat(times), cpu_time(&[self.primary])?);
        self.connection.send_packed_command(&pipeline)?;
        let replies: Vec<_> = (0..count * times)
            .map(|_| {
                self.connection
                    .recv_response()
                    .and_then(Value::extract_error)
            })
            .collect();
        let time = cpu_time(&[self.primary])? - before;
        replies.into_iter().try_for_each(|reply| reply.map(drop))?;
        Ok(time as f64)
    }

    /// The CPU time of a call, in nanoseconds. `guess` is that of an earlier round.
    fn measure(&mut self, line: &str, guess: Option<f64>) -> Result<f64> {
        let Some((key, line)) = line.strip_prefix('!').and_then(|line| line.split_once(' ')) else {
            let times = guess.map_or(2, |guess| {
                ((PIPELINE_NS / guess) as usize).clamp(1, MOST_CALLS)
            });
            let commands = self.commands(line, "")?;
            return Ok(self.run(&commands, times)? / times as f64);
        };
        let (payload, times) = (
            self.dump(key)?,
            MOST_COPIES[usize::from(self.size > SIZES[0])],
        );
        let (mut copies, mut all) = (redis::pipe(), (Vec::new(), 0));
        for copy in (0..times).map(|number| format!("copy{number}")) {
            copies
                .cmd("restore")
                .arg(&copy)
                .arg(0)
                .arg(&payload)
                .arg("replace")
                .ignore();
            let (bytes, count) = self.commands(line, &copy)?;
            all = ([all.0, bytes].concat(), all.1 + count);
        }
        copies
            .cmd("wait")
            .arg(2)
            .arg(0)
            .ignore()
            .exec(&mut self.connection)?;
        self.settle()?;
        Ok(self.run(&all, 1)? / times as f64)
    }

    /// Waits until the values that were replaced have been freed in the background.
    fn settle(&self) -> Result<()> {
        for _ in 0..100 {
            let before = cpu_time(&[self.primary])?;
            std::thread::sleep(std::time::Duration::from_millis(5));
            if cpu_time(&[self.primary])? - before < 500_000 {
                break;
            }
        }
        Ok(())
    }
}

/// Each side's median for a line, in microseconds. `None`: the peer lacks the command.
fn measure_line(sides: &mut [Side], line: &str, rounds: usize) -> Result<Vec<Option<f64>>> {
    let mut samples = vec![Vec::new(); sides.len()];
    // The first two rounds only find the length of the pipelines.
    for _ in 0..2 + rounds {
        for (index, (side, samples)) in sides.iter_mut().zip(&mut samples).enumerate() {
            match side.measure(line, samples.last().copied()) {
                Ok(time) => samples.push(time),
                Err(error) if index > 0 && format!("{error}").contains("unknown command") => {}
                Err(error) => return Err(error.context(format!("`{line}` at side {index}"))),
            }
        }
    }
    let of_side = |samples: &Vec<f64>| {
        (samples.len() > 2).then(|| median(samples.iter().skip(2).map(|time| time / 1000.0)))
    };
    Ok(samples.iter().map(of_side).collect())
}

/// Our time, the peer's, and their ratio.
fn cells(times: &[Option<f64>]) -> [Cell; 3] {
    let (ours, peer) = (times[0], times.get(1).copied().flatten());
    let ratio = ours.zip(peer).map(|(ours, peer)| ours / peer);
    [(ours, 1), (peer, 1), (ratio, 2)]
        .map(|(number, digits)| number.map_or(Cell::text(""), |it| Cell::Number(it, digits)))
}

fn start(options: &Options) -> Result<Vec<Servers>> {
    let ours = Servers::ours_on(NEAR, options, Setup::OursWithLeases)?;
    let all = [ours]
        .into_iter()
        .chain(Servers::peer_on(NEAR, Setup::Peer)?);
    all.map(|servers| servers.filled(0)).collect()
}

fn is_wanted(options: &Options, index: usize) -> bool {
    options.row.is_empty() || options.row.contains(&(index + 1))
}

pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (servers, rounds) = (start(options)?, options.rounds(3));
    let lines = calls()
        .enumerate()
        .filter(|(index, _)| is_wanted(options, *index));
    let mut rows: Vec<_> = lines
        .map(|(index, line)| (line, vec![Cell::count(index + 1), Cell::text(line)]))
        .collect();
    for size in SIZES {
        let mut sides = servers
            .iter()
            .map(|servers| Side::new(servers, size))
            .collect::<Result<Vec<_>>>()?;
        for (line, row) in &mut rows {
            for (side, servers) in sides.iter_mut().zip(&servers) {
                if line.starts_with('+') && side.crowd.is_empty() {
                    side.gather_crowd(servers)?;
                }
            }
            let line = line.trim_start_matches('+');
            row.extend(cells(&measure_line(&mut sides, line, rounds)?));
        }
    }
    Ok(Table {
        setting: format!(
            "The primary's CPU time for a pipelined call in µs, with {} and with {} elements; over 1 ms, with read \
             leases; medians of {rounds} rounds. The peer is {}.",
            SIZES[0],
            SIZES[1],
            servers::peer_version()
        ),
        columns: vec![
            "row",
            "call",
            "small",
            "peer's small",
            "small ratio",
            "large",
            "peer's large",
            "large ratio",
        ],
        rows: rows.into_iter().map(|(_, row)| row).collect(),
        notes: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_call_follows_the_one_that_removes_all_keys() {
        assert_eq!(calls().skip_while(|it| !it.contains("flushall")).count(), 1);
    }

    #[test]
    fn every_command_is_called() {
        // These end the connection's replies, or need a cluster, Sentinel, a password or a late Valkey.
        let unmeasured = "asking auth cluster clusterscan commandlog monitor psync quit readonly readwrite replconf sentinel sync";
        let commands = calls().flat_map(|line| line.split(" ; "));
        let name = |words: &'static str| words.split(' ').find(|word| !word.starts_with('!'));
        let called: Vec<_> = commands
            .filter_map(name)
            .chain(unmeasured.split(' '))
            .collect();
        let all = electrode_redis_machine::table::all().map(|command| command.name);
        assert_eq!(
            all.filter(|name| !called.contains(name))
                .collect::<Vec<_>>(),
            [""; 0]
        );
    }
}
