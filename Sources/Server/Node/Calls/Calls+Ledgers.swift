import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

// Copies of ledgers. Primaries ask; backups, and those who are to follow a primary, answer.
extension Call {
    /// Answered once what is said is durable; not while the disk does not keep up.
    static var append: Call<AppendRequest, ReplicaReply> {
        .init(.append, from: .members, .appendRequest, .replicaReply, laterIn: \.replicas) {
            replicas, request, _, reply in
            replicas.handle(request, reply)
        }
    }

    static var copy: Call<CopyRequest, ReplicaReply> {
        .init(.copy, from: .members, .copyRequest, .replicaReply, laterIn: \.replicas) { replicas, request, _, reply in
            replicas.handle(request, reply)
        }
    }

    /// What a former primary may be the only one to have; true: it is committed by the present one.
    static var offer: Call<OfferRequest, Bool> {
        .init(.offer, from: .members, .offerRequest, .bool, laterBy: \.queue) { queue, offer, _, reply in
            queue.offered(offer, reply)
        }
    }

    /// How long the node's copies are, before a takeover.
    static var positions: Call<[LedgerID], [ReplicaPosition]> {
        .init(
            .positions, from: .members, .array(of: .ledgerID, upTo: Limits.ledgers, "ledgers"),
            .array(of: .replicaPosition, upTo: Limits.ledgers, "positions"), in: \.replicas
        ) { replicas, ledgers, _ in replicas.positions(of: ledgers) }
    }

    /// Keys that move from one home to another; true: they are bound there.
    static var ship: Call<KeyShipment, Bool> {
        .init(.ship, from: .members, .keyShipment, .bool, laterBy: \.queue) { queue, shipment, _, reply in
            queue.receive(shipment, reply)
        }
    }
}

extension Codec {
    static var appendRequest: Codec<AppendRequest> { .init({ $0.appendRequest($1) }, { try $0.appendRequest() }) }
    static var copyRequest: Codec<CopyRequest> { .init({ $0.copyRequest($1) }, { try $0.copyRequest() }) }
    static var replicaReply: Codec<ReplicaReply> { .init({ $0.replicaReply($1) }, { try $0.replicaReply() }) }
    static var offerRequest: Codec<OfferRequest> { .init({ $0.offerRequest($1) }, { try $0.offerRequest() }) }
    static var ledgerID: Codec<LedgerID> { .init({ $0.ledgerID($1) }, { try $0.ledgerID() }) }
    static var keyShipment: Codec<KeyShipment> { .init({ $0.keyShipment($1) }, { try $0.keyShipment() }) }

    static var replicaPosition: Codec<ReplicaPosition> {
        .init(
            { writer, position in
                writer.ledgerID(position.ledger)
                writer.storeHolder(position.replica)
                writer.uint64(position.term.rawValue)
                writer.uint64(position.sequence)
            },
            {
                ReplicaPosition(
                    ledger: try $0.ledgerID(), replica: try $0.storeHolder(), term: Term(try $0.uint64()),
                    sequence: try $0.uint64())
            })
    }
}
