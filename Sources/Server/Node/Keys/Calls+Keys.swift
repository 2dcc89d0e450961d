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
        .init(.keyShortage, from: .members, .limitedKey, .creditShortage.optional, by: \.queue) { queue, key, _ in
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
        return decision.array(upTo: Bound.claims.count, "decisions").optional
    }

    static var keyGrants: Codec<[KeyGrant]?> {
        let grant = Codec<KeyGrant>({ $0.writeKeyGrant($1) }, { try $0.readKeyGrant() })
        return grant.array(upTo: Limits.keysPerReport + Limits.ledgers, "grants").optional
    }

    static var claimantQuery: Codec<ClaimantQuery> {
        let reservation = Codec<Reservation>({ $0.writeReservation($1) }, { try $0.readReservation() })
        return .record {
            try ClaimantQuery(
                reservations: $0.next(\.reservations, reservation.array(upTo: Bound.claims.count, "reservations")),
                areNext: $0.next(\.areNext, .bool))
        }
    }

    static var claimantReply: Codec<ClaimantReply> {
        let status = Codec<ClaimantStatus>({ $0.writeClaimantStatus($1) }, { try $0.readClaimantStatus() })
        return .record {
            try ClaimantReply(
                statuses: $0.next(\.statuses, status.array(upTo: Bound.claims.count, "statuses")),
                view: $0.next(\.view, .varint), ledgers: $0.next(\.ledgers, .ledgerIDs))
        }
    }
}
