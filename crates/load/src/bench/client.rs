//! One client: its session and its requests, and the names by which answers find it.

use std::collections::HashMap;

use electrode_client::RequestError;
use electrode_client::session::{Session, Settings, Wanted};
use electrode_vr::{ClientId, Time, Token};
use electrode_wire::Question;

use super::load::Plan;
use super::workload::Workload;

/// A client.
pub(super) struct Client {
    pub(super) session: Session,
    pub(super) workload: Workload,
    /// The time at which its request was due.
    pub(super) due: Time,
    pub(super) names: Names,
}

impl Client {
    /// `entropy` has to be random.
    pub(super) fn new(plan: &Plan, entropy: u64) -> Client {
        let settings = Settings {
            window: 1,
            queue: 1,
            ..Settings::new(plan.replicas.len())
        };
        let session = Session::new(settings, entropy);
        let name = session.token().0;
        Client {
            session,
            workload: Workload::new(plan.application, plan.mix, name, plan.value_size),
            due: Time(0),
            names: Names::default(),
        }
    }

    /// Gives the session the current request, which is in `op`. Gets are reads, like those of
    /// `electrode client`: a primary with a lease answers them alone.
    pub(super) fn submit(
        &mut self,
        now: Time,
        op: Vec<u8>,
        deadline: Time,
    ) -> Result<(), RequestError> {
        if self.workload.is_read() {
            self.session.submit_read(now, 0, op, deadline)
        } else if self.workload.is_repeated_put() {
            self.session
                .submit_for(Wanted::Commit, now, 0, op, deadline)
        } else {
            self.session.submit(now, 0, op, deadline)
        }
    }
}

/// The names in a client's last questions.
#[derive(Default)]
pub(super) struct Names {
    session: Option<Asker>,
    reader: Option<Asker>,
}

impl Names {
    /// Notes the name in a question. A new one takes the place of its predecessor in `clients`,
    /// where it leads to this client's index.
    pub(super) fn note(&mut self, asker: Asker, index: usize, clients: &mut HashMap<Asker, usize>) {
        let last = match asker {
            Asker::Session(_) => &mut self.session,
            Asker::Reader(_) => &mut self.reader,
        };
        if *last != Some(asker) {
            clients.insert(asker, index);
            if let Some(last) = last.replace(asker) {
                clients.remove(&last);
            }
        }
    }
}

/// The random number that names the client in a question. Only the questions of a session have a
/// token; reads belong to none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    Session(Token),
    Reader(ClientId),
}

impl Asker {
    pub(super) fn of(question: &Question) -> Asker {
        match question.token {
            Token(0) => Asker::Reader(question.client),
            token => Asker::Session(token),
        }
    }
}
