//! A [`Lookahead`] reads ahead in the recording of a server, so that the replay can learn whether
//! that server will send a certain message.
//!
//! Suppose that S1's recording has a gap, and shortly after it S2 receives a message from S1 whose
//! sending the replay has not seen. There are two explanations:
//!
//! - S1's clock is ahead, so the sending comes a little later in S1's recording. The replay of S2
//!   must wait for it.
//! - S1 sent the message during the gap, so the sending will never appear. The replay of S2 must
//!   not wait, because that would shift all of its later events to the wrong time.

use jangada_raft::{Message, ServerId};

use super::cluster_view::ClusterView;
use super::reader::{Event, Recording, RecordingError, Stream};
use super::replayer::NodeReplayer;

/// A second replay of a server, which runs ahead of the main replay on demand.
pub(super) struct Lookahead {
    server: ServerId,
    stream: Stream,
    replayer: Option<NodeReplayer>,
    /// The Unix time that the lookahead has reached, in nanoseconds.
    reached: u64,
    /// A view without a monitor or a trace, which only notes the messages that are sent.
    view: ClusterView<'static>,
}

impl Lookahead {
    pub(super) fn new(recording: &Recording) -> Self {
        Self {
            server: recording.server(),
            stream: recording.stream(),
            replayer: None,
            reached: 0,
            view: ClusterView::default(),
        }
    }

    /// Replays the recording until it has passed the Unix time `until`. Files with a number below
    /// `first_file` are skipped.
    pub(super) fn advance(&mut self, first_file: u64, until: u64) -> Result<(), RecordingError> {
        while self.reached <= until {
            match (self.stream.next()?, &mut self.replayer) {
                (None, _) => break,
                (Some(Event::Begin { header, .. }), _) if header.number < first_file => {
                    self.replayer = None;
                }
                (Some(Event::Begin { header, checkpoint, continues }), replayer) => {
                    // Keep the replayer if this file continues its state. Otherwise start anew from
                    // the checkpoint.
                    let can_continue = continues
                        && replayer
                            .as_mut()
                            .is_some_and(|it| it.check_checkpoint(&header, &checkpoint).is_ok());
                    if !can_continue {
                        *replayer = Some(NodeReplayer::new(&header, *checkpoint));
                    }
                }
                (Some(Event::Record(_, record)), Some(replayer)) => {
                    self.reached = replayer.wall_at(&record);
                    // If the core differs from the recording, skip to the next file. The main
                    // replay will report the difference.
                    if replayer.play(&record, &mut self.view).is_err() {
                        self.replayer = None;
                    }
                }
                (Some(Event::Record(..) | Event::Gap(_)), _) => {}
            }
        }
        Ok(())
    }

    /// Returns whether the server has sent this message to `to`, in the part of the recording that
    /// the lookahead has replayed.
    pub(super) fn has_seen(&self, to: ServerId, message: &Message) -> bool {
        self.view.was_sent(self.server, to, message)
    }
}
