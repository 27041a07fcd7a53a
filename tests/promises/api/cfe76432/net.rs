//! `jangada_net` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_net = jangada_net::handshake = jangada::net = jangada::net::handshake: {
        AdvertisedAddresses, Role,
    }
    jangada_net = jangada::net: {
        Attachment, Audit, BoxFuture, ByteStream, Caller, Delivery, LinkRule, Listener, PeerStats,
        Peers, PeersConfig, PeersError, Request, Security, Tcp, TokenCheck, Transport,
    }
    jangada_net = jangada_actors = jangada::actors = jangada::net: { CallError, Response }
    jangada_net = jangada_actors = jangada_machine = jangada_node = jangada::actors
        = jangada::machine = jangada::net = jangada::node: { Consistency }
}

functions! { Peers:
    send async fn start_for(machine: raft::MachineName, config: PeersConfig,
        inbound: impl Fn(Delivery) + Send + Sync + 'static) -> Result<Peers, PeersError>;
    fn is_receiving(it: &Peers, from: raft::ServerId, within: Duration) -> bool;
    fn is_sending(it: &Peers, to: raft::ServerId, within: Duration) -> bool;
}

mod frame {
    names! {
        jangada_net::frame = jangada::net::frame: { FrameReader, MAX_FRAME, write_frame }
    }
}

mod handshake {
    names! {
        jangada_net::handshake = jangada::net::handshake: {
            ConnectionRefused, HandshakeError, Hello, Lane, Reply, Welcome, decode_reply,
            encode_reply,
        }
    }
}

mod packet {
    names! {
        jangada_net::packet = jangada::net::packet: { Frame, Packet, PacketError, WIRE_VERSION }
    }
}

mod tls {
    use super::super::prelude::*;

    names! {
        jangada_net::tls = jangada::net::tls: {
            Authority, CertError, CertificateInfo, IdentityFiles, Tls, TlsError, TlsFiles, Validity,
        }
    }

    open_variants! {
        TlsError::Refused { path: String, reason: String };
    }
}
