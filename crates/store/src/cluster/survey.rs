//! A read of a group's whole cluster state, for an operator.
//!
//! Its request is no [`Op`](super::Op), so every release refuses it alike if a client has it ordered in the log.

use serde::{Deserialize, Serialize};

use super::{Cluster, Details};
use crate::Kv;
use crate::batch::{Header, Kind, Marks};
use crate::pipeline::{put, take};

/// The request's body, and the first byte of its reply.
const SURVEY: u8 = 0xff;

/// A group's part in its cluster, and its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// `None`: the group is in no cluster.
    pub cluster: Option<Cluster>,
    /// Its keys, including those that are arriving or have just left.
    pub keys: u64,
    /// Their bytes, as the quota counts them.
    pub bytes: u64,
    /// Their bytes, as the memory limit counts them. A primary of 0.4.0 reports 0.
    #[serde(skip)]
    pub footprint: u64,
}

impl Survey {
    /// The read that asks for one. Releases before 0.4.0 don't know it.
    #[must_use]
    pub fn request() -> Vec<u8> {
        let (kind, marks, seed) = (Kind::Cluster, Marks::ADMIN, 0);
        [&Header { kind, marks, seed }.encode()[..], &[SURVEY]].concat()
    }

    pub(crate) fn is_request(op: &[u8]) -> bool {
        Header::read(op)
            .is_some_and(|(header, body)| header.kind == Kind::Cluster && body == [SURVEY])
    }

    /// Decodes the result of that read.
    #[must_use]
    pub fn decode(result: &[u8]) -> Option<Survey> {
        let ((mut survey, details), rest): ((Survey, Option<Details>), _) =
            take(result.strip_prefix(&[SURVEY])?)?;
        if let Some((cluster, details)) = survey.cluster.as_mut().zip(details) {
            cluster.details = details;
        }
        survey.footprint = take(rest).map_or(0, |(footprint, _)| footprint);
        Some(survey)
    }
}

impl Kv {
    pub(crate) fn survey(&self) -> Vec<u8> {
        let survey = Survey {
            cluster: self.cluster().cloned(),
            keys: self.len() as u64,
            bytes: self.used_bytes(),
            footprint: self.footprint(),
        };
        put(
            &(
                &survey,
                self.cluster().map(|it| &it.details),
                survey.footprint,
            ),
            vec![SURVEY],
        )
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::StateMachine as _;

    use super::*;
    use crate::cluster::Op;

    #[test]
    fn it_is_a_read_and_no_op() {
        let (store, request) = (Kv::default(), Survey::request());
        assert!(store.is_read(&request) && Op::is_read(&crate::slot::SHARDS_REQUEST));
        let survey = Survey::decode(&store.read(&request).unwrap()).unwrap();
        assert_eq!((survey.cluster, survey.keys), (None, 0));
        assert_eq!(take::<Op<'_>>(Header::read(&request).unwrap().1), None);
    }
}
