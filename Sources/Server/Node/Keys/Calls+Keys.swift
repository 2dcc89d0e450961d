import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

// RPCs between the owners of tasks and the homes of their keys.
extension Call {
    /// Returns the committed decisions, or nil if the receiver cannot decide now.
    static var claimKeys: Call<ClaimRequest, [ClaimDecision]?> {
        .init(.claimKeys, from: .members, .claimRequest, .claimDecisions, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.startTask { await $0.reservations.decideClaims(request, on: $0) { reply(.some($0)) } }
        }
    }

    static var claimantStatuses: Call<ClaimantQuery, ClaimantReply> {
        .init(.claimantStatuses, from: .members, .claimantQuery, .claimantReply, by: \.queue) { queue, query, _ in
            queue.claims.handle(query, on: queue)
        }
    }

    /// Returns the changes to the sender's credits, or nil if the receiver is in another view.
    static var keyReport: Call<KeyReport, [KeyGrant]?> {
        .init(.keyReport, from: .members, .keyReport, .keyGrants, by: \.queue) { queue, report, owner in
            queue.keyCredits.handle(report, from: owner, on: queue)
        }
    }

    static var keyGrantsReady: Call<Void, Void> {
        .init(.keyGrantsReady, from: .members, .none, .none, by: \.queue) { queue, _, home in
            queue.keyCredits.fetchGrants(from: home.name, on: queue)
        }
    }

    /// Returns why none of a key's tasks may start, or nil if one may.
    static var keyShortage: Call<LimitedKey, CreditShortage?> {
        .init(.keyShortage, from: .members, .limitedKey, .creditShortage, by: \.queue) { queue, key, _ in
            queue.owner.shortage(of: key)
        }
    }
}

struct ClaimantQuery: Hashable, Sendable {
    var reservations: [Reservation]
    /// Whether the tasks could be granted their keys now.
    var areNext: Bool
}

struct ClaimantReply: Hashable, Sendable {
    /// The statuses of the tasks that the node knows.
    var statuses: [ClaimantStatus] = []
    /// The number of the node's view, and the ledgers that certainly have none of the other tasks.
    var view: UInt64 = 0
    var ledgers: [LedgerID] = []
}

extension Codec {
    static var claimRequest: Codec<ClaimRequest> { .init({ $0.writeClaimRequest($1) }, { try $0.readClaimRequest() }) }
    static var keyReport: Codec<KeyReport> { .init({ $0.writeKeyReport($1) }, { try $0.readKeyReport() }) }
    static var limitedKey: Codec<LimitedKey> { .init({ $0.writeLimitedKey($1) }, { try $0.readLimitedKey() }) }

    static var claimDecisions: Codec<[ClaimDecision]?> {
        let decision = Codec<ClaimDecision>({ $0.writeClaimDecision($1) }, { try $0.readClaimDecision() })
        return array(of: decision, upTo: Bound.claims.count, fieldName: "decisions").optional
    }

    static var keyGrants: Codec<[KeyGrant]?> {
        let grant = Codec<KeyGrant>({ $0.writeKeyGrant($1) }, { try $0.readKeyGrant() })
        return array(of: grant, upTo: Limits.keysPerReport + Limits.ledgers, fieldName: "grants").optional
    }

    static var creditShortage: Codec<CreditShortage?> {
        Codec<CreditShortage>({ $0.writeUInt8($1.rawValue) }) { reader in
            guard let shortage = CreditShortage(rawValue: try reader.readUInt8()) else {
                throw WireError.invalid("credit shortage")
            }
            return shortage
        }.optional
    }

    static var claimantQuery: Codec<ClaimantQuery> {
        .init(
            { writer, query in
                writer.writeArray(query.reservations) { $0.writeReservation($1) }
                writer.writeBool(query.areNext)
            },
            { reader in
                let count = try reader.readCount(upTo: Bound.claims.count, "reservations")
                let reservations = try (0..<count).map { _ in try reader.readReservation() }
                return ClaimantQuery(reservations: reservations, areNext: try reader.readBool())
            })
    }

    static var claimantReply: Codec<ClaimantReply> {
        .init(
            { writer, reply in
                writer.writeArray(reply.statuses) { $0.writeClaimantStatus($1) }
                writer.writeVarint(reply.view)
                writer.writeArray(reply.ledgers) { $0.writeLedgerID($1) }
            },
            { reader in
                var reply = ClaimantReply()
                let count = try reader.readCount(upTo: Bound.claims.count, "statuses")
                reply.statuses = try (0..<count).map { _ in try reader.readClaimantStatus() }
                reply.view = try reader.readVarint()
                let ledgerCount = try reader.readCount(upTo: Limits.ledgers, "ledgers")
                reply.ledgers = try (0..<ledgerCount).map { _ in try reader.readLedgerID() }
                return reply
            })
    }

    private var optional: Codec<Value?> {
        .init({ $0.writeOptional($1, write) }, { try $0.readBool() ? read(&$0) : nil })
    }
}
