//! Tests of how the calls of one thread are batched.

use super::*;
use crate::client::ClientTransport;

#[test]
fn a_follower_forwards_the_calls_of_one_turn_together_and_in_order() {
    with_hub(async |hub| {
        let (leader, followers) = three_led(&hub).await;
        let transport = BatchingTransport::new(followers[0].handle());
        let write = |to| {
            let (reply, response) = oneshot::channel();
            let request = Request::Write(Bytes::from_static(b"a command"));
            transport.call(to, Call { request, reply: reply.into() });
            response
        };
        let [first, local, second] = [leader.id(), followers[0].id(), leader.id()].map(write);

        let mut arrived = Vec::new();
        leader.handle().0.call_queue.take(usize::MAX, &mut arrived);
        assert!(arrived.is_empty(), "a call was forwarded before the end of the turn");

        let [first, second] = [first.await, second.await].map(|it| it.unwrap().unwrap().index);
        assert_eq!(second - first, 1);
        assert!(matches!(local.await, Ok(Err(CallError::Refused(_)))));
    });
}
