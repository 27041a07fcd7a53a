//! A [`Lookahead`] reads ahead in the recording of a server, so that the replay can learn whether
//! that server will send a certain message.
//!
//! After a gap, a message that has not been sent in the replay was either sent during the gap, or
//! will be sent soon by a server whose clock is ahead. Waiting for a message of the first kind
//! would shift all later events to the wrong time.

use jangada_raft::{Message, ServerId};

use super::cluster_view::ClusterView;
use super::reader::{Event, Recording, RecordingError, Stream};
use super::replayer::NodeReplayer;

/// A second replay of a server, which runs ahead of the main replay on demand.
pub(super) struct Lookahead {
    server: ServerId,
    stream: Stream,
    replayer: Option<NodeReplayer>,
    /// The Unix time that it has reached, in nanoseconds.
    reached: u64,
    /// A view without a monitor or a trace, which only notes the messages that are sent.
    view: ClusterView<'static>,
}

impl Lookahead {
    pub(super) fn new(recording: &Recording) -> Self {
        let server = recording.server();
        let stream = recording.stream();
        Self { server, stream, replayer: None, reached: 0, view: ClusterView::default() }
    }

    /// Replays the recording until it has passed the Unix time `wall`. Files with a number below
    /// `file` are skipped.
    pub(super) fn advance(&mut self, file: u64, wall: u64) -> Result<(), RecordingError> {
        while self.reached <= wall {
            match (self.stream.next()?, &mut self.replayer) {
                (None, _) => break,
                (Some(Event::Begin { header, .. }), _) if header.number < file => {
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
                    // The main replay reports the difference, so it is ignored here.
                    if replayer.play(&record, &mut self.view).is_err() {
                        self.replayer = None;
                    }
                }
                (Some(Event::Record(..) | Event::Gap(_)), _) => {}
            }
        }
        Ok(())
    }

    /// Whether the server has sent this message, as far as the lookahead has come.
    pub(super) fn has_seen(&self, to: ServerId, message: &Message) -> bool {
        self.view.was_sent(self.server, to, message)
    }
}
