//! Leaves out answers that tell a standby nothing new. In an idle group, they are a third of all messages.
//!
//! To the agent this is a lost message, which the protocol allows. It only measures its round trip less often.

use regent_core::time::Time;
use regent_proto::v1::WitnessMessage;
use regent_proto::v1::witness_message::Message;
use std::time::Duration;

/// An unchanged answer is sent again after this time.
const REPEAT: Duration = Duration::from_millis(500);

/// The last message on one stream without its number, if it was a routine answer, and when it was sent.
#[derive(Default)]
pub(super) struct Repeats(Option<(WitnessMessage, Time)>);

impl Repeats {
    pub fn must_send(&mut self, message: &WitnessMessage, now: Time) -> bool {
        let content = routine_content(message);
        if let Some((last, sent)) = &self.0
            && content.as_ref() == Some(last)
            && now < *sent + REPEAT
        {
            return false;
        }
        self.0 = content.map(|content| (content, now));
        true
    }
}

/// Promises and refusals are no routine, and neither is anything while the witness hears no primary.
fn routine_content(message: &WitnessMessage) -> Option<WitnessMessage> {
    let Some(Message::Heard(heard)) = &message.message else { return None };
    if heard.refused.is_some() || heard.ahead == 0 {
        return None;
    }
    let mut heard = heard.clone();
    heard.seq.as_mut()?.number = 0;
    Some(WitnessMessage { message: Some(Message::Heard(heard)), ..*message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_proto::v1::{Heard, Seq};

    #[test]
    fn only_an_unchanged_answer_beside_a_primary_is_left_out() {
        let mut repeats = Repeats::default();
        // The time in ms, the primary's position, whether the node is overloaded, and whether the answer is sent.
        for (ms, ahead, is_overloaded, is_sent) in [
            (0, 7, false, true),
            (450, 7, false, false),
            (500, 7, false, true),
            (550, 8, false, true),
            (600, 8, true, true),
            (650, 0, true, true),
            (700, 0, true, true),
            (750, 8, true, true),
        ] {
            let heard = Heard { seq: Some(Seq { incarnation: 1, number: ms }), ahead, ..Heard::default() };
            let message =
                WitnessMessage { message: Some(Message::Heard(heard)), is_overloaded, ..Default::default() };
            assert_eq!(repeats.must_send(&message, Time::ZERO + Duration::from_millis(ms)), is_sent, "{ms}");
        }
    }
}
