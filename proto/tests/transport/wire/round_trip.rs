//! Every value of the core comes back from the wire unchanged. Everything else from the wire is refused with
//! an error.

use super::samples;
use proptest::prelude::*;
use prost::Message;
use regent_core::ids::{Lsn, NodeId};
use regent_core::log::state::Group;
use regent_core::message::{Standing, ToAgent, ToNode, ToWitness};
use regent_proto::convert::{
    Addressee, AgentReader, AgentWriter, FromAgent, FromNode, NodeHello, Understood, agent_message,
};
use regent_proto::v1;

/// Encodes and decodes a message, as a peer would see it.
fn over_the_wire<W: Message + Default>(message: &W) -> W {
    W::decode(message.encode_to_vec().as_slice()).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn what_an_agent_says(message in samples::to_witness()) {
        let to = Addressee { cluster: "prod".into(), node: NodeId(2) };
        let back = FromAgent::try_from(over_the_wire(&agent_message(&to, message.clone()))).unwrap();
        prop_assert_eq!(back.to, matches!(message, ToWitness::Hello { .. }).then_some(to));
        prop_assert_eq!(back.message, message);
    }

    /// Each report is repeated with another number and position, some with another content.
    #[test]
    fn what_an_agent_repeats(reports in prop::collection::vec(samples::report(), 1..4), short in any::<bool>()) {
        let to = Addressee { cluster: "prod".into(), node: NodeId(2) };
        let understood = Understood::default();
        understood.heard(&v1::WitnessMessage { message: None, takes_short_reports: short, ..Default::default() });
        let (mut writer, mut reader) = (AgentWriter::new(to, understood), AgentReader::default());
        for (number, report) in (1..).zip(reports.iter().flat_map(|report| [report; 3])) {
            let mut report = report.clone();
            report.seq.number = number;
            report.position.received = Lsn(number);
            report.setup = report.setup.take().filter(|_| number % 3 == 1);
            let wire = writer.write(ToWitness::Report(Box::new(report.clone())));
            let is_short = matches!(wire.message, Some(v1::agent_message::Message::Short(_)));
            prop_assert_eq!(is_short, short && number % 3 != 1, "report {}", number);
            let read = reader.read(over_the_wire(&wire)).unwrap();
            prop_assert_eq!(read.message, ToWitness::Report(Box::new(report)));
        }
    }

    #[test]
    fn what_a_witness_says(message in samples::to_agent()) {
        let wire = v1::WitnessMessage::from(message.clone());
        prop_assert_eq!(ToAgent::try_from(over_the_wire(&wire)).unwrap(), message);
    }

    #[test]
    fn what_a_node_says(message in samples::to_node()) {
        let wire = v1::NodeMessage::from(message.clone());
        prop_assert_eq!(ToNode::try_from(over_the_wire(&wire)).unwrap(), message);
    }

    #[test]
    fn what_a_node_says_of_many_groups(
        messages in prop::collection::vec(samples::to_node(), 0..3),
        protection in prop::option::of(samples::protection()),
        testimonies in prop::collection::vec(samples::testimony(), 0..3),
    ) {
        let several = FromNode::Several { messages, protection, testimonies };
        let wire = v1::NodeMessage::from(several.clone());
        prop_assert_eq!(FromNode::try_from(over_the_wire(&wire)).unwrap(), several);
        let nested = v1::NodeMessages { messages: vec![wire], ..Default::default() };
        let nested = v1::NodeMessage { message: Some(v1::node_message::Message::Several(nested)) };
        prop_assert!(FromNode::try_from(nested).is_err());
    }

    #[test]
    fn what_a_node_has_heard_of_a_change(explanation in samples::explanation()) {
        let wire = v1::Explanation::from(explanation.clone());
        prop_assert_eq!(over_the_wire(&wire).try_into(), Ok(explanation));
    }

    #[test]
    fn where_a_witness_stands(standing in samples::standing()) {
        let wire = v1::Standing::from(standing.clone());
        prop_assert_eq!(Standing::try_from(over_the_wire(&wire)).unwrap(), standing);
    }

    #[test]
    fn what_the_log_says_of_a_group(group in samples::group()) {
        let wire = v1::Group::from(group.clone());
        prop_assert_eq!(Group::try_from(over_the_wire(&wire)).unwrap(), group);
    }

    /// No bytes make a conversion panic, and every error fits into a header.
    #[test]
    fn any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let errors = [
            v1::AgentMessage::decode(&bytes[..]).ok().and_then(|m| FromAgent::try_from(m).err()),
            v1::WitnessMessage::decode(&bytes[..]).ok().and_then(|m| ToAgent::try_from(m).err()),
            v1::NodeMessage::decode(&bytes[..]).ok().and_then(|m| FromNode::try_from(m).err()),
            v1::NodeMessage::decode(&bytes[..]).ok().and_then(|m| NodeHello::try_from(m).err()),
            v1::Group::decode(&bytes[..]).ok().and_then(|m| Group::try_from(m).err()),
        ];
        prop_assert!(errors.iter().flatten().all(|error| error.to_string().len() < 2_000), "too long");
    }

    /// A valid message with one changed byte is refused, or is another valid message. The conversion never
    /// panics, and a message that it accepts survives another round trip.
    #[test]
    fn a_byte_changed(message in samples::to_agent(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut bytes = v1::WitnessMessage::from(message).encode_to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let Ok(wire) = v1::WitnessMessage::decode(&bytes[..]) else { return Ok(()) };
        let Ok(changed) = ToAgent::try_from(wire) else { return Ok(()) };
        let again = v1::WitnessMessage::from(changed.clone());
        prop_assert_eq!(ToAgent::try_from(over_the_wire(&again)).unwrap(), changed);
    }
}
