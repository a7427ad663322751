//! Openraft's messages between replicas. Pipelined appends have a connection of their own.

use std::fmt::Display;

use anyhow::Result;
use futures_util::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::{AnyError, BasicNode, RaftNetworkFactory, RaftNetworkV2, Snapshot};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

use super::frames::{self, Reader, Writer};
use super::{Raft, Types};

/// A message on a connection. After the first two, the connection has only their kind of values.
#[derive(Serialize, Deserialize)]
pub(super) enum Opening {
    Client,
    Appends,
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Vec<u8>),
}

/// Serves a connection until it ends.
pub(super) async fn serve(raft: Raft, (mut reader, mut writer): (Reader, Writer)) -> Result<()> {
    let sendable =
        |result: AppendResult<Types>| -> StreamAppendResult<Types> { result.map_err(Into::into) };
    loop {
        match reader.read().await? {
            Opening::Client => return super::serve_client(raft, reader, writer).await,
            Opening::Appends => {
                let results = raft.stream_append(reader.into_stream());
                let results = results.map(|result| sendable(result.expect("openraft runs")));
                return writer.write_all(results).await;
            }
            Opening::Append(request) => {
                writer
                    .write(&sendable(raft.append_entries(request).await?))
                    .await?;
            }
            Opening::Vote(request) => writer.write(&raft.vote(request).await?).await?,
            Opening::Snapshot(vote, meta, snapshot) => {
                let reply = raft.install_full_snapshot(vote, Snapshot { meta, snapshot });
                writer.write(&reply.await?).await?;
            }
        }
    }
}

pub(super) struct Network {
    pub(super) pipelines: bool,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Link {
        Link {
            address: node.addr.clone(),
            idle: None,
            pipelines: self.pipelines,
        }
    }
}

pub(super) struct Link {
    address: String,
    pipelines: bool,
    /// A connection without an open request.
    idle: Option<(Reader, Writer)>,
}

fn unreachable(error: impl Display) -> Unreachable<Types> {
    Unreachable::new(&AnyError::error(error))
}

impl Link {
    async fn open(&mut self, request: &Opening) -> Result<(Reader, Writer)> {
        let (reader, mut writer) = match self.idle.take() {
            Some(connection) => connection,
            None => frames::split(TcpStream::connect(&self.address).await?)?,
        };
        writer.write(request).await?;
        Ok((reader, writer))
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        request: Opening,
    ) -> Result<T, Unreachable<Types>> {
        let (mut reader, writer) = self.open(&request).await.map_err(unreachable)?;
        let reply = reader.read().await.map_err(unreachable)?;
        self.idle = Some((reader, writer));
        Ok(reply)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let result: StreamAppendResult<Types> = self.call(Opening::Append(request)).await?;
        Ok(result.map_err(Into::into))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if !self.pipelines {
            return openraft::network::stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let (reader, writer) = self.open(&Opening::Appends).await.map_err(unreachable)?;
            tokio::spawn(writer.write_all(input));
            let results = reader.into_stream::<StreamAppendResult<Types>>();
            let results = results.map(|result| Ok(result.map_err(Into::into)));
            Ok(Box::pin(results) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(Opening::Vote(request)).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = Opening::Snapshot(vote, snapshot.meta, snapshot.snapshot);
        Ok(self.call(request).await?)
    }
}
