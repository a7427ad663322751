//! Postcard values on a TCP connection, each after its length. Reads are buffered, and writes are batched.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::{Stream, StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;

/// The most values that wait for a connection, and that leave in one write.
const BATCH: usize = 1024;

pub(super) struct Reader(BufReader<OwnedReadHalf>, Vec<u8>);

pub(super) struct Writer(OwnedWriteHalf, Vec<u8>);

pub(super) fn split(stream: TcpStream) -> Result<(Reader, Writer)> {
    stream.set_nodelay(true)?;
    let (read, write) = stream.into_split();
    let read = BufReader::with_capacity(64 << 10, read);
    Ok((Reader(read, Vec::new()), Writer(write, Vec::new())))
}

/// Connects to a process that may still be starting.
pub(super) async fn connect_when_up(address: SocketAddr) -> Result<(Reader, Writer)> {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        match TcpStream::connect(address).await {
            Err(_) if Instant::now() < until => tokio::time::sleep(Duration::from_millis(10)).await,
            connected => return split(connected?),
        }
    }
}

impl Reader {
    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> Result<T> {
        let length = self.0.read_u32_le().await?;
        self.1.resize(length as usize, 0);
        self.0.read_exact(&mut self.1).await?;
        Ok(postcard::from_bytes(&self.1)?)
    }

    /// The values until the connection ends.
    pub(super) fn into_stream<T: DeserializeOwned>(self) -> impl Stream<Item = T> {
        stream::unfold(self, |mut reader| async {
            Some((reader.read().await.ok()?, reader))
        })
    }
}

impl Writer {
    fn put(&mut self, value: &impl Serialize) -> Result<()> {
        let start = self.1.len();
        self.1.extend([0; 4]);
        postcard::to_extend(value, &mut self.1)?;
        let length = u32::try_from(self.1.len() - start - 4)?;
        self.1[start..start + 4].copy_from_slice(&length.to_le_bytes());
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.0.write_all(&self.1).await?;
        self.1.clear();
        Ok(())
    }

    pub(super) async fn write(&mut self, value: &impl Serialize) -> Result<()> {
        self.put(value)?;
        self.flush().await
    }

    /// Writes all values. Those that are ready together share a system call.
    pub(super) async fn write_all<T: Serialize>(
        mut self,
        values: impl Stream<Item = T>,
    ) -> Result<()> {
        let mut batches = std::pin::pin!(values.ready_chunks(BATCH));
        while let Some(batch) = batches.next().await {
            batch.into_iter().try_for_each(|value| self.put(&value))?;
            self.flush().await?;
        }
        Ok(())
    }

    /// The same in a task, for the values of a channel.
    pub(super) fn spawn<T: Serialize + Send + 'static>(self) -> mpsc::Sender<T> {
        let (sender, mut receiver) = mpsc::channel(BATCH);
        tokio::spawn(self.write_all(stream::poll_fn(move |context| receiver.poll_recv(context))));
        sender
    }
}
