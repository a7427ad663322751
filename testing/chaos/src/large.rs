//! Values of all sizes up to 1 MB, which are too long for the history. Each key has one writer, which
//! reads it back.

use std::time::Duration;

use electrode_client::Client;
use electrode_sim::Random;
use electrode_store_api::kv::{KvOp, KvResult};

const PAUSE: Duration = Duration::from_millis(100);

/// A write's number and length, which determine its bytes.
type Write = (u64, usize);

fn value((number, length): Write) -> Vec<u8> {
    let mut random = Random::new(number);
    let block: Vec<u8> = (0..127).flat_map(|_| random.next().to_le_bytes()).collect();
    let mut value = block.repeat(length.div_ceil(block.len()));
    value.truncate(length);
    value
}

#[derive(Debug)]
pub(crate) struct Writer {
    client: Client,
    key: String,
    random: Random,
    /// The last acknowledged write, and those without an answer, which may take effect at any time.
    acknowledged: Option<Write>,
    unknown: Vec<Write>,
}

impl Writer {
    pub(crate) fn new(client: Client, number: usize, random: Random) -> Writer {
        Writer {
            client,
            key: format!("large-{number}"),
            random,
            acknowledged: None,
            unknown: Vec::new(),
        }
    }

    /// Pauses, reads and writes. The error is a violation.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        std::thread::sleep(PAUSE);
        let key = self.key.as_bytes();
        if let Ok(result) = smol::block_on(self.client.request(KvOp::Get { key }.encode())) {
            let is_right = match KvResult::decode(&result) {
                Ok(KvResult::Value(None)) => self.acknowledged.is_none(),
                Ok(KvResult::Value(Some(found))) => (self.acknowledged.iter())
                    .chain(&self.unknown)
                    .any(|write| write.1 == found.len() && value(*write) == found),
                _ => false,
            };
            if !is_right {
                let (bytes, expected) = (result.len(), self.acknowledged);
                return Err(format!(
                    "{} has a wrong result of {bytes} bytes after the write {expected:?}",
                    self.key
                ));
            }
        }
        let most = 1_000_000 >> self.random.below(11);
        let write = (self.random.next(), most - self.random.index(most / 2));
        let value = &value(write);
        match smol::block_on(self.client.request(KvOp::Put { key, value }.encode())) {
            Ok(result) if KvResult::decode(&result) == Ok(KvResult::Stored) => {
                self.acknowledged = Some(write)
            }
            Ok(result) if KvResult::decode(&result) == Ok(KvResult::Full) => {}
            Ok(result) => {
                return Err(format!(
                    "a write of {} was answered by {result:?}",
                    self.key
                ));
            }
            Err(error) if error.outcome_unknown() => self.unknown.push(write),
            Err(_) => {}
        }
        Ok(())
    }
}
