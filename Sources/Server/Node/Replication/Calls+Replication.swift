import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

// Copies of ledgers. Primaries ask; backups, and those who are to follow a primary, answer.
extension Call {
    /// Answered once what is said is durable; not while the disk does not keep up.
    static var appendEntries: Call<AppendRequest, ReplicaReply> {
        .init(.append, from: .members, .appendRequest, .replicaReply, deferredIn: \.replicas) {
            replicas, request, _, reply in
            replicas.handle(request, reply)
        }
    }

    static var copyLedger: Call<CopyRequest, ReplicaReply> {
        .init(.copy, from: .members, .copyRequest, .replicaReply, deferredIn: \.replicas) {
            replicas, request, _, reply in
            replicas.handle(request, reply)
        }
    }

    /// What a former primary may be the only one to have; true: it is committed by the present one.
    static var offerEntries: Call<OfferRequest, Bool> {
        .init(.offer, from: .members, .offerRequest, .bool, deferredBy: \.queue) { queue, offer, _, reply in
            queue.handleOffer(offer, reply)
        }
    }

    /// How long the node's copies are, before a takeover.
    static var replicaPositions: Call<[LedgerID], [ReplicaPosition]> {
        .init(
            .positions, from: .members, .array(of: .ledgerID, upTo: Limits.ledgers, "ledgers"),
            .array(of: .replicaPosition, upTo: Limits.ledgers, "positions"), in: \.replicas
        ) { replicas, ledgers, _ in replicas.positions(of: ledgers) }
    }

    /// Keys that move from one home to another; true: they are bound there.
    static var transferKeys: Call<KeyShipment, Bool> {
        .init(.ship, from: .members, .keyShipment, .bool, deferredBy: \.queue) { queue, shipment, _, reply in
            queue.handleKeyShipment(shipment, reply)
        }
    }
}

extension Codec {
    static var appendRequest: Codec<AppendRequest> {
        .init({ $0.writeAppendRequest($1) }, { try $0.readAppendRequest() })
    }
    static var copyRequest: Codec<CopyRequest> { .init({ $0.writeCopyRequest($1) }, { try $0.readCopyRequest() }) }
    static var replicaReply: Codec<ReplicaReply> { .init({ $0.writeReplicaReply($1) }, { try $0.readReplicaReply() }) }
    static var offerRequest: Codec<OfferRequest> { .init({ $0.writeOfferRequest($1) }, { try $0.readOfferRequest() }) }
    static var ledgerID: Codec<LedgerID> { .init({ $0.writeLedgerID($1) }, { try $0.readLedgerID() }) }
    static var keyShipment: Codec<KeyShipment> { .init({ $0.writeKeyShipment($1) }, { try $0.readKeyShipment() }) }

    static var replicaPosition: Codec<ReplicaPosition> {
        .init(
            { writer, position in
                writer.writeLedgerID(position.ledger)
                writer.writeStoreHolder(position.replica)
                writer.writeUInt64(position.term.rawValue)
                writer.writeUInt64(position.sequence)
            },
            {
                ReplicaPosition(
                    ledger: try $0.readLedgerID(), replica: try $0.readStoreHolder(), term: Term(try $0.readUInt64()),
                    sequence: try $0.readUInt64())
            })
    }
}
