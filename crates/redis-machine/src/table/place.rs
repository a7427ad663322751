//! What executes a command. The server matches on these, so the compiler asks for each handler.

/// Where a command is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In the store.
    Store,
    /// At the primary, which has the scripts.
    Primary(AtPrimary),
    /// In the connection. It may ask the group for that.
    Here(Here),
}

/// The primary's handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtPrimary {
    /// Runs a script.
    Eval {
        /// Whether the call names it by its digest.
        by_digest: bool,
        /// Whether it may change nothing.
        only_reads: bool,
    },
    /// Manages the script cache.
    Script,
    /// Calls a function.
    Call {
        /// Whether it may change nothing.
        only_reads: bool,
    },
    /// Manages the libraries of functions.
    Function,
}

/// The connection's handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "they are named like their commands")]
pub enum Here {
    Acl,
    Asking,
    Auth,
    Client,
    Cluster,
    Command,
    CommandLog,
    Config,
    Discard,
    Echo,
    Exec,
    Hello,
    Help,
    Info,
    Latency,
    MemoryStats,
    Module,
    Monitor,
    Multi,
    Ping,
    PubSub,
    Quit,
    ReadOnly,
    ReadWrite,
    ReplConf,
    Reset,
    Role,
    Select,
    Sentinel,
    SlowLog,
    Subscribe,
    Sync,
    Time,
    Unsubscribe,
    Unwatch,
    Wait,
    WaitAof,
    Watch,
}
