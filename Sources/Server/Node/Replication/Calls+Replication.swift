import ApusPrimitives
import ApusTaskLedger
import ApusWire

// RPCs for ledger replication, mainly from primaries to their secondaries and to learners (new replicas that are
// catching up).
extension Call {
    static var copyLedger: Call<CopyRequest, ReplicaReply> {
        .init(.copyLedger, from: .members, .copyRequest, .replicaReply, deferredBy: \.replicas) {
            replicas, request, _, reply in
            replicas.handle(request, reply)
        }
    }

    /// Sends log entries that may exist only on the calling node to the ledger's current primary. For example, a former
    /// primary may have such entries. The reply is true once the current primary has committed the entries.
    static var offerEntries: Call<OfferRequest, Bool> {
        .init(.offerEntries, from: .members, .offerRequest, .bool, deferredBy: \.queue) { queue, offer, _, reply in
            queue.adoptEntriesFromReplica(offer, reply: reply)
        }
    }

    /// Returns the receiving node's state of some ledgers. The voters compare the log positions before a failover, and
    /// an unlisted replica asks the primary before it is deleted.
    static var replicaReport: Call<[LedgerID], ReplicaReport> {
        .init(
            .replicaReport, from: .members, .ledgerIDs, .replicaReport, by: \.replicas
        ) { replicas, ledgers, caller in replicas.report(on: ledgers, for: caller.name) }
    }

    /// Transfers idempotency keys to the ledger that has become responsible for them. The reply is true once that
    /// ledger has stored the keys.
    static var transferKeys: Call<KeyShipment, Bool> {
        .init(.transferKeys, from: .members, .keyShipment, .bool, deferredBy: \.queue) { queue, shipment, _, reply in
            queue.storeTransferredKeys(shipment, replyIsCommitted: reply)
        }
    }
}

extension Call<AppendRequest, ReplicaReply> {
    /// Appends entries to a replica. The reply is sent once the entries are durable, so it is withheld while the disk
    /// lags.
    static let appendEntries = Call(
        .appendEntries, from: .members, .appendRequest, .replicaReply, deferredBy: \.replicas
    ) {
        replicas, request, _, reply in
        replicas.handle(request, reply)
    }
}

extension Codec {
    static var appendRequest: Codec<AppendRequest> {
        .init({ $0.writeAppendRequest($1) }, { try $0.readAppendRequest() })
    }
    static var copyRequest: Codec<CopyRequest> { .init({ $0.writeCopyRequest($1) }, { try $0.readCopyRequest() }) }
    static var replicaReply: Codec<ReplicaReply> { .init({ $0.writeReplicaReply($1) }, { try $0.readReplicaReply() }) }
    static var offerRequest: Codec<OfferRequest> { .init({ $0.writeOfferRequest($1) }, { try $0.readOfferRequest() }) }
    static var keyShipment: Codec<KeyShipment> { .init({ $0.writeKeyShipment($1) }, { try $0.readKeyShipment() }) }
}
