//! One line of the doctor's report.

/// The consequence of a finding for the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(into = "&str")]
pub(super) enum Verdict {
    /// As it should be.
    Ok,
    /// The fast path can't run.
    NotOk,
    /// The fast path can run, but the operator may want to know this.
    Note,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct Finding {
    pub(super) verdict: Verdict,
    /// The checked thing.
    pub(super) subject: String,
    /// The result in words.
    pub(super) detail: String,
    /// How to fix it.
    pub(super) remedy: Option<String>,
}

impl From<Verdict> for &str {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Ok => "ok",
            Verdict::NotOk => "not ok",
            Verdict::Note => "note",
        }
    }
}

impl Finding {
    pub(super) fn ok(subject: impl Into<String>, detail: impl Into<String>) -> Finding {
        Finding::new(Verdict::Ok, subject.into(), detail.into())
    }

    pub(super) fn not_ok(subject: impl Into<String>, detail: impl Into<String>) -> Finding {
        Finding::new(Verdict::NotOk, subject.into(), detail.into())
    }

    pub(super) fn note(subject: impl Into<String>, detail: impl Into<String>) -> Finding {
        Finding::new(Verdict::Note, subject.into(), detail.into())
    }

    #[must_use]
    pub(super) fn remedy(mut self, remedy: impl Into<String>) -> Finding {
        self.remedy = Some(remedy.into());
        self
    }

    fn new(verdict: Verdict, subject: String, detail: String) -> Finding {
        Finding {
            verdict,
            subject,
            detail,
            remedy: None,
        }
    }
}
