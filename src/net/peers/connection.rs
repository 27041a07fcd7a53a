//! After its handshake, a [`Connection`] runs three loops until one of them fails. One reads
//! frames, one writes what is queued, and one sends pings and times out if no traffic comes
//! from the other end. `accept.rs` and `dial.rs` create the connections and run them.
//!
//! Most pings are keepalives, which the other end echoes in a pong. Some pings instead encode a
//! small message in their number, such as a feature level (see `pings.rs`).
//!
//! Besides packets, a connection carries three kinds of information about its two ends:
//!
//! - The *bootstrap status* tells two clusters apart that were started from the same configuration
//!   (`bootstrap/`).
//! - The *feature level* is the version of the commands and snapshots that the cluster may use
//!   (`level.rs`).
//! - A *report* is what a server says about itself, such as its free space (`report.rs`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Semaphore;
use tokio::time::{Instant, MissedTickBehavior, timeout_at};

use super::bootstrap::{LinkBootstrap, OtherBootstrap};
use super::level::{LevelTooLow, LinkLevel};
use super::load::{FrameWatch, LinkLoad};
use super::outbox::{Batch, Outbox};
use super::pings::{self, Ping};
use super::report::{ReceivedReports, Report, ReportError};
use super::stats::Counters;
use crate::CallError;
use crate::frame::{FrameReader, MAX_FRAME, write_frame, write_frame_front};
use crate::packet::{Frame, Packet, PacketError};
use crate::stream::ByteStream;

/// How often each end sends a ping.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// How long a connection may go without traffic from the other end before it is closed.
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The keepalive timeout grows to four round trips on a link with long queues, but not beyond this.
const MAX_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error("the other end closed the connection")]
    Closed,
    #[error("{0}")]
    Io(io::Error),
    #[error(
        "nothing was received for {0:.0?}: the other end is stopped, overloaded or unreachable"
    )]
    Timeout(Duration),
    #[error("the rest of a large frame did not arrive within {} s", LARGE_FRAME_TIMEOUT.as_secs())]
    SlowFrame,
    #[error(transparent)]
    Malformed(#[from] PacketError),
    #[error(transparent)]
    Report(#[from] ReportError),
    #[error("it violated the protocol: {0}")]
    Forbidden(&'static str),
    #[error("the other end has connected again")]
    Superseded,
    #[error("the server has another address now")]
    Moved,
    #[error("reconnecting to announce the name of this process's state machine")]
    Named,
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
    #[error("cannot adopt the feature level of the other end: {0}")]
    Unrecorded(String),
    #[error(transparent)]
    Bootstrap(#[from] OtherBootstrap),
    #[error(
        "reconnecting to announce the cluster's bootstrap ID, which this process has just learned"
    )]
    Bootstrapped,
    #[error("cannot record the cluster's bootstrap ID: {0}")]
    BootstrapNotRecorded(String),
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // TLS reports this if the other end closed the connection without `close_notify`, as a
            // process that is killed does.
            io::ErrorKind::UnexpectedEof => Self::Closed,
            _ => Self::Io(error),
        }
    }
}

/// A connection whose handshake is complete.
pub(super) struct Connection {
    pub(super) stream: Box<dyn ByteStream>,
    /// The reader of frames, which may already hold bytes that follow the handshake.
    pub(super) frames: FrameReader,
    /// The queue of what is to be sent.
    pub(super) outbox: Arc<Outbox>,
    pub(super) counters: Arc<Counters>,
    /// Tracks whether a large frame is in transit to or from the other server.
    pub(super) load: Arc<LinkLoad>,
    /// Whether the other end has opened this connection for its bulk data.
    pub(super) brings_bulk: bool,
    /// Stores the reports that the other server sends, such as its free space.
    pub(super) reports: Arc<ReceivedReports>,
    /// The feature level of the link; `None` unless both ends are servers.
    pub(super) level: Option<LinkLevel>,
    /// The bootstrap at the other end; `None` if that is a client of an older release.
    pub(super) bootstrap: Option<LinkBootstrap>,
    /// The slots for large frames, which all clients share. A client's connection must hold a slot
    /// while it reads a large frame. This is `None` unless the other end is a client.
    pub(super) large_frames: Option<Arc<Semaphore>>,
}

/// The most large frames that are read from clients at a time. Otherwise, a thousand clients could
/// each leave one unfinished, which takes up to 8 MiB.
pub(super) const MAX_LARGE_FRAMES: usize = 32;
/// A frame is large from this size on. The chunks of an upload are smaller, except on a fast link.
const LARGE_FRAME: usize = 320 << 10;
/// How long the rest of a large frame may take. Otherwise slow clients could keep all slots.
const LARGE_FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that the three loops of a connection share. The keepalive loop uses its byte counts to
/// see whether reading and writing make progress.
struct Activity {
    /// When the connection began.
    start: Instant,
    /// Bytes received.
    received: AtomicU64,
    /// Bytes sent.
    sent: AtomicU64,
    /// Whether reading is suspended, to wait for space in the outbox or for a large-frame slot.
    paused: AtomicBool,
    /// The latest round-trip time in nanoseconds, including the time spent in queues.
    round_trip: AtomicU64,
    load: Arc<LinkLoad>,
    reports: Arc<ReceivedReports>,
    level: Option<LinkLevel>,
    bootstrap: Option<LinkBootstrap>,
}

impl Activity {
    fn begin(
        load: Arc<LinkLoad>,
        reports: Arc<ReceivedReports>,
        level: Option<LinkLevel>,
        bootstrap: Option<LinkBootstrap>,
    ) -> Self {
        Self {
            start: Instant::now(),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            paused: AtomicBool::new(false),
            round_trip: AtomicU64::new(0),
            load,
            reports,
            level,
            bootstrap,
        }
    }

    /// Raises this server's feature level to `pending_level`, the level that the other end has
    /// announced, and clears `pending_level`.
    ///
    /// The level stays pending until both ends are known to belong to the same bootstrap.
    /// Otherwise, a server that is connected to two bootstraps could carry the level of one into
    /// the other.
    fn adopt_pending_level(&self, pending_level: &mut Option<u32>) -> Result<(), ConnectionError> {
        let Some(announced) = *pending_level else { return Ok(()) };
        let is_same_bootstrap = self.bootstrap.as_ref().is_none_or(LinkBootstrap::is_joined);
        if !is_same_bootstrap {
            return Ok(());
        }

        *pending_level = None;
        if let Some(level) = &self.level {
            // `take` raises this server's level, and blocks until the new level is on the disk.
            level.take(announced)?;
        }
        Ok(())
    }

    /// Handles a ping, which is either a keepalive or a message encoded in `number`.
    /// `pending_level` holds a feature level that the other end has announced, until it can be
    /// adopted.
    fn handle_ping(
        &self,
        number: u64,
        outbox: &Outbox,
        pending_level: &mut Option<u32>,
    ) -> Result<(), ConnectionError> {
        match Ping::decode(number) {
            // The other end is still receiving a frame from this end, so the link is slow, not
            // down.
            Ping::Busy(time) => self.load.take_notice(time),
            Ping::Report(report) => self.reports.record(report),
            // An older server sends its roster, which is its view of the membership, in several
            // pings.
            Ping::RosterPart(part) => self.reports.record_part(part),
            Ping::Level(level) if self.level.as_ref().is_some_and(LinkLevel::is_announced) => {
                *pending_level = Some(level);
                self.adopt_pending_level(pending_level)?;
            }
            // If the other end does not announce levels, a number that looks like a level is only a
            // keepalive.
            Ping::Level(_) | Ping::Keepalive => {
                outbox.pong(number);
                self.adopt_pending_level(pending_level)?;
            }
        }
        Ok(())
    }

    fn round_trip(&self) -> Duration {
        Duration::from_nanos(self.round_trip.load(Ordering::Relaxed))
    }

    /// Returns the time since the connection began, in nanoseconds. A keepalive ping has this time
    /// as its number, so its pong gives the round-trip time.
    fn nanos(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Suspends reading until `ready` completes.
    async fn pause<T>(&self, ready: impl Future<Output = T>) -> T {
        self.paused.store(true, Ordering::Relaxed);
        let value = ready.await;
        self.paused.store(false, Ordering::Relaxed);
        value
    }
}

impl Connection {
    /// Reads and writes until the connection breaks, or the other end sends nothing for `timeout`.
    /// Returns the reason why the connection ended.
    ///
    /// `on_packet` is called for every received packet. If it fails, the connection ends.
    pub(super) async fn run(
        self,
        timeout: Duration,
        on_packet: impl FnMut(Packet) -> Result<(), ConnectionError>,
    ) -> ConnectionError {
        let Self {
            stream,
            frames,
            outbox,
            counters,
            load,
            brings_bulk,
            reports,
            level,
            bootstrap,
            large_frames,
        } = self;
        let (reader, writer) = tokio::io::split(stream);
        let activity = Activity::begin(load, reports, level, bootstrap);

        let slots = large_frames.as_deref();
        let input = Input { reader, frames, watch: FrameWatch::new(brings_bulk) };
        let reading = read_loop(input, &outbox, &counters, &activity, slots, on_packet);
        let broken = tokio::select! {
            biased;
            broken = reading => broken,
            broken = write_loop(writer, &outbox, &counters, &activity) => broken,
            broken = keepalive_loop(&outbox, &activity, timeout) => broken,
        };

        // The frames in transit will not arrive any more, and the reports will not be updated.
        activity.load.clear();
        activity.reports.clear();
        broken.expect_err("invariant: a connection is used until it breaks")
    }
}

/// The result of the read, write and keepalive loops, which end only with an error.
type LoopResult = Result<std::convert::Infallible, ConnectionError>;

/// The receiving half of a connection.
struct Input {
    reader: ReadHalf<Box<dyn ByteStream>>,
    frames: FrameReader,
    /// Measures how long the current frame has been arriving.
    watch: FrameWatch,
}

/// Reads frames and passes their packets to `on_packet`. Only the connections of clients have
/// `large_frames`, which limits how many large frames they may send at a time.
async fn read_loop(
    input: Input,
    outbox: &Outbox,
    counters: &Counters,
    activity: &Activity,
    large_frames: Option<&Semaphore>,
    mut on_packet: impl FnMut(Packet) -> Result<(), ConnectionError>,
) -> LoopResult {
    let Input { mut reader, mut frames, mut watch } = input;
    frames.set_limit(MAX_FRAME);
    // The permit for a large frame, and the deadline by which that frame must be complete.
    let mut slot = None;
    let is_client = large_frames.is_some();
    // A feature level that the other end has announced, but that this server has not adopted yet.
    let mut pending_level = None;

    loop {
        // Handle the complete frames in the buffer.
        while let Some(bytes) = frames.next_frame()? {
            slot = None;
            watch.frame_ended();
            let is_call = handle_frame(
                &bytes,
                is_client,
                outbox,
                counters,
                activity,
                &mut pending_level,
                &mut on_packet,
            )?;

            // Stop reading calls while too many responses are outstanding.
            if is_call {
                let may_read_more = outbox.begin_call();
                if !may_read_more {
                    activity.pause(outbox.wait_for_room()).await;
                }
            }
        }

        // While a frame is arriving slowly, tell the other end that the link is busy, not down.
        if frames.pending_bytes() > 0
            && let Some(busy_for) = watch.frame_continues(&activity.load, activity.round_trip())
        {
            outbox.notice(pings::encode_busy(busy_for));
        }

        // A client needs a permit for a large frame, which bounds the memory of all clients.
        if let Some(slots) = large_frames
            && slot.is_none()
            && frames.pending_bytes() >= LARGE_FRAME
        {
            let permit = activity.pause(slots.acquire()).await;
            let permit = permit.expect("invariant: the semaphore is never closed");
            slot = Some((permit, Instant::now() + LARGE_FRAME_TIMEOUT));
        }

        // Read more input.
        let filled = match &slot {
            Some((_, deadline)) => timeout_at(*deadline, frames.fill(&mut reader))
                .await
                .map_err(|_| ConnectionError::SlowFrame)?,
            None => frames.fill(&mut reader).await,
        };
        match filled? {
            0 => return Err(ConnectionError::Closed),
            count => {
                counters.bytes_in.fetch_add(count, Ordering::Relaxed);
                activity.received.fetch_add(count, Ordering::Relaxed);
            }
        }
    }
}

/// Handles one received frame, and passes its packet to `on_packet` if it has one. Returns whether
/// the frame was a call. `pending_level` holds a feature level that the other end has announced,
/// until it can be adopted.
fn handle_frame(
    bytes: &Bytes,
    is_client: bool,
    outbox: &Outbox,
    counters: &Counters,
    activity: &Activity,
    pending_level: &mut Option<u32>,
    on_packet: &mut impl FnMut(Packet) -> Result<(), ConnectionError>,
) -> Result<bool, ConnectionError> {
    // `Frame::decode` does not know the frames of a bootstrap status and of a report, so handle
    // these first.
    let bootstrap = activity.bootstrap.as_ref();
    if let Some(bootstrap) = bootstrap {
        let was_bootstrap_status = bootstrap.take_notice(bytes)?;
        if was_bootstrap_status {
            return Ok(false);
        }
    }
    if is_client && !Frame::may_be_from_client(bytes) {
        return Err(ConnectionError::Forbidden("a client may only send calls"));
    }
    if Report::is_in(bytes) {
        if let Some(report) = Report::decode(bytes)? {
            activity.reports.record(report);
        }
        return Ok(false);
    }

    match Frame::decode(bytes)? {
        Frame::Ping(number) => activity.handle_ping(number, outbox, pending_level)?,
        // An older server echoes even the pings that encode a message. The number of such a pong is
        // not a time, so ignore it.
        Frame::Pong(number) if Ping::decode(number) != Ping::Keepalive => {}
        Frame::Pong(sent_at) => {
            let round_trip = activity.nanos().saturating_sub(sent_at);
            counters.record_round_trip(round_trip);
            activity.round_trip.store(round_trip, Ordering::Relaxed);
        }
        Frame::Packet(packet) => {
            let is_call = matches!(packet, Packet::Call { .. });
            // Until both ends are known to belong to the same bootstrap, some packets must not
            // pass.
            let may_deliver = match bootstrap {
                Some(bootstrap) => bootstrap.may_deliver(&packet)?,
                None => true,
            };

            if may_deliver {
                activity.adopt_pending_level(pending_level)?;
                on_packet(packet)?;
            } else if let Packet::Call { number, .. } = packet {
                // Other packets may be dropped silently, but every call needs an answer.
                outbox.push_answer(number, Err(CallError::Unreachable));
            }
            return Ok(is_call);
        }
    }
    Ok(false)
}

/// Writes what is queued, in batches: one write for many frames.
async fn write_loop(
    mut writer: WriteHalf<Box<dyn ByteStream>>,
    outbox: &Outbox,
    counters: &Counters,
    activity: &Activity,
) -> LoopResult {
    let reads_reports = activity.level.as_ref().is_some_and(LinkLevel::reads_reports);
    let mut batch = Batch::default();
    let mut buffer = Vec::new();
    loop {
        outbox.next_batch(&mut batch).await;

        // A new bootstrap status or feature level must be announced ahead of the frames that depend
        // on it. Check for both only after taking the batch: either may have changed just before
        // the batch's last frame was queued. Each `notice` returns a value only if the other end
        // has not been told that value yet.
        if let Some(bootstrap) = &activity.bootstrap
            && let Some(status) = bootstrap.notice()?
        {
            write_frame(&mut buffer, |out| out.extend(status));
        }
        if let Some(link_level) = &activity.level
            && let Some(level) = link_level.notice()?
        {
            write_ping(&mut buffer, pings::encode_level(level));
        }

        // An older server cannot read the frame of a report, so it gets reports encoded as pings.
        for report in batch.reports.drain(..) {
            if reads_reports {
                write_frame(&mut buffer, |out| report.encode(out));
            } else {
                for number in pings::encode_report(&report) {
                    write_ping(&mut buffer, number);
                }
            }
        }

        // Gather the frames in one buffer, but write large payloads without copying them.
        for frame in batch.frames.drain(..) {
            let rest = write_frame_front(&mut buffer, |out| frame.encode_front(out));
            if rest.len() < MIN_UNCOPIED {
                buffer.extend_from_slice(rest);
            } else {
                write_all(&mut writer, Buf::chain(&buffer[..], rest), counters, activity).await?;
                buffer.clear();
            }
        }

        write_all(&mut writer, &buffer[..], counters, activity).await?;
        writer.flush().await?;
        buffer.clear();
        buffer.shrink_to(MAX_RETAINED_BUFFER);
    }
}

fn write_ping(buffer: &mut Vec<u8>, number: u64) {
    write_frame(buffer, |out| Frame::Ping(number).encode(out));
}

/// Writes all of `bytes`, and updates the byte counters after each partial write.
async fn write_all(
    writer: &mut WriteHalf<Box<dyn ByteStream>>,
    mut bytes: impl Buf,
    counters: &Counters,
    activity: &Activity,
) -> io::Result<()> {
    while bytes.has_remaining() {
        let count = writer.write_buf(&mut bytes).await? as u64;
        if count == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        counters.bytes_out.fetch_add(count, Ordering::Relaxed);
        activity.sent.fetch_add(count, Ordering::Relaxed);
    }
    Ok(())
}

/// A payload of at least this size is not copied into the write buffer, because a separate write is
/// cheaper.
const MIN_UNCOPIED: usize = 64 << 10;
/// A larger write buffer is shrunk to this after use.
const MAX_RETAINED_BUFFER: usize = 1 << 20;

/// Sends pings, and fails when the other end has shown no sign of life for `timeout`, or for longer
/// on a link with slow round trips.
///
/// The loop counts its own ticks instead of reading the clock. Otherwise, a process that was itself
/// suspended would close all of its connections when it resumes.
async fn keepalive_loop(outbox: &Outbox, activity: &Activity, timeout: Duration) -> LoopResult {
    let mut ticks = tokio::time::interval(PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Whether reading was paused, and the byte count that was observed. Any change is a sign of
    // life.
    let mut last_progress = (false, 0);
    let mut time_without_progress = Duration::ZERO;

    loop {
        ticks.tick().await;
        outbox.ping(activity.nanos());

        let paused = activity.paused.load(Ordering::Relaxed);
        // While reading is suspended, bytes that the other end accepts show that it is alive.
        let counter = if paused { &activity.sent } else { &activity.received };
        let progress = (paused, counter.load(Ordering::Relaxed));

        let slow_link_timeout = (4 * activity.round_trip()).min(MAX_KEEPALIVE_TIMEOUT);
        let timeout = timeout.max(slow_link_timeout);
        if progress != last_progress {
            last_progress = progress;
            time_without_progress = Duration::ZERO;
        } else if time_without_progress >= timeout {
            return Err(ConnectionError::Timeout(timeout));
        }
        time_without_progress += PING_INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::io::DuplexStream;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::Request;
    use crate::frame::write_frame;
    use crate::free_space::FreeSpace;
    use crate::peers::level::Levels;
    use crate::peers::report::REPORT_LEVEL;
    use jangada_raft::ServerId;

    /// A connection from a client. Returns the client's end, and why the connection has ended.
    fn accept(
        large_frames: &Arc<Semaphore>,
        calls: &Arc<AtomicUsize>,
    ) -> (DuplexStream, JoinHandle<ConnectionError>) {
        let (client, stream) = tokio::io::duplex(2 * MAX_FRAME);
        let connection = Connection {
            stream: Box::new(stream),
            frames: FrameReader::new(MAX_FRAME),
            outbox: Arc::default(),
            counters: Arc::default(),
            load: Arc::default(),
            brings_bulk: false,
            reports: Arc::default(),
            level: None,
            bootstrap: None,
            large_frames: Some(large_frames.clone()),
        };
        let calls = calls.clone();
        let take = move |_: Packet| {
            calls.fetch_add(1, Ordering::Relaxed);
            Ok(())
        };
        // The clients send no pings.
        (client, tokio::spawn(connection.run(2 * LARGE_FRAME_TIMEOUT, take)))
    }

    fn call(bytes: usize) -> Vec<u8> {
        let request = Request::Write(vec![0_u8; bytes].into());
        let mut frame = Vec::new();
        let packet = Packet::Call { number: 1, request };
        write_frame(&mut frame, |out| Frame::Packet(packet).encode(out));
        frame
    }

    /// A connection with a server that understands this level. Returns that server's end.
    fn connect(understands: u32, outbox: Outbox, reports: &Arc<ReceivedReports>) -> DuplexStream {
        let (other, stream) = tokio::io::duplex(MAX_FRAME);
        let connection = Connection {
            stream: Box::new(stream),
            frames: FrameReader::new(MAX_FRAME),
            outbox: Arc::new(outbox),
            counters: Arc::default(),
            load: Arc::default(),
            brings_bulk: false,
            reports: reports.clone(),
            level: Some(Levels::new(1, |_| Ok(())).admit(understands).unwrap()),
            bootstrap: None,
            large_frames: None,
        };
        tokio::spawn(connection.run(KEEPALIVE_TIMEOUT, |_| Ok(())));
        other
    }

    #[tokio::test(start_paused = true)]
    async fn reports_are_sent_as_pings_only_to_older_servers() {
        let report = Report::WallClock { seconds: 9 };
        let mut typed = Vec::new();
        report.encode(&mut typed);
        let mut ping = Vec::new();
        Frame::Ping(0x3000_0000_0000_0009).encode(&mut ping);

        for (understands, expected) in [(REPORT_LEVEL - 1, ping), (REPORT_LEVEL, typed)] {
            let outbox = Outbox::default();
            outbox.report(report.clone());
            let mut other = connect(understands, outbox, &Arc::default());

            // The report is followed by a keepalive, and not by a second encoding of itself.
            let mut frames = FrameReader::new(MAX_FRAME);
            assert_eq!(frames.read_frame(&mut other).await.unwrap().unwrap(), expected);
            let next = frames.read_frame(&mut other).await.unwrap().unwrap();
            let Ok(Frame::Ping(number)) = Frame::decode(&next) else { panic!("{next:?}") };
            assert_eq!(Ping::decode(number), Ping::Keepalive);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_of_an_unknown_kind_is_skipped() {
        let reports = Arc::default();
        let mut other = connect(REPORT_LEVEL, Outbox::default(), &reports);
        let free_space = FreeSpace { bytes: 1, freeing: 2 };
        let mut sent = Vec::new();
        write_frame(&mut sent, |out| out.extend([12, 99, 1, 2, 3]));
        write_frame(&mut sent, |out| Report::FreeSpace(free_space).encode(out));
        other.write_all(&sent).await.unwrap();

        tokio::time::sleep(PING_INTERVAL).await;
        assert_eq!(reports.free_space(), Some(free_space));
    }

    /// A dozen frames with millions of addresses kept a leader busy until it was deposed.
    #[tokio::test]
    async fn only_calls_of_clients_are_decoded() {
        let large_frames = Arc::new(Semaphore::new(1));
        let calls = Arc::default();
        let (mut client, ended) = accept(&large_frames, &calls);
        let packet = Packet::PeerAddresses(vec![(ServerId(2), "one.example:4001".to_owned())]);
        let mut frame = Vec::new();
        write_frame(&mut frame, |out| Frame::Packet(packet).encode(out));
        client.write_all(&frame).await.unwrap();
        assert!(matches!(ended.await, Ok(ConnectionError::Forbidden(_))));
        assert_eq!(calls.load(Ordering::Relaxed), 0);
    }

    /// Otherwise, unfinished ones could fill the memory, or keep others waiting for ever.
    #[tokio::test(start_paused = true)]
    async fn large_frames_of_clients_take_turns() {
        let large_frames = Arc::new(Semaphore::new(1));
        let calls = Arc::default();
        let large = call(1 << 20);
        let chunk = call(256 << 10);
        let (mut slow, ended) = accept(&large_frames, &calls);
        slow.write_all(&large[..large.len() - 1]).await.unwrap();
        tokio::time::sleep(LARGE_FRAME_TIMEOUT / 2).await;
        let (mut waiting, _) = accept(&large_frames, &calls);
        waiting.write_all(&large).await.unwrap();
        let (mut uploading, _) = accept(&large_frames, &calls);
        uploading.write_all(&chunk).await.unwrap();
        tokio::time::sleep(LARGE_FRAME_TIMEOUT / 4).await;
        assert_eq!(calls.load(Ordering::Relaxed), 1, "only the chunk needs no slot");
        assert!(matches!(ended.await, Ok(ConnectionError::SlowFrame)));
        tokio::time::sleep(LARGE_FRAME_TIMEOUT / 4).await;
        assert_eq!(calls.load(Ordering::Relaxed), 2, "the slot is free again");
    }
}
