//! The state that Fetch and ShareFetch keep between the requests of one connection.

use crate::budget::Reservation;
use crate::fetch_session::FetchSession;
use crate::fetch_size::FetchSize;
use crate::handlers::FetchRoutes;
use crate::share_session::ShareSessions;
use flumen_io::IoBackend;
use std::cell::{Cell, RefCell};

pub(crate) struct Sessions<B: IoBackend> {
    /// The fetch session and its memory.
    pub(crate) fetch: Cell<Option<(Box<FetchSession>, Reservation)>>,
    pub(crate) share: RefCell<ShareSessions>,
    pub(crate) share_memory: RefCell<Reservation>,
    /// The routes of the connection's fetches, which do not migrate with it.
    pub(crate) fetch_routes: Cell<Option<Box<FetchRoutes<B>>>>,
    pub(crate) fetch_size: FetchSize,
    /// The last fetch returned only errors.
    pub(crate) last_fetch_failed: Cell<bool>,
}
