public import ApusPrimitives
public import ApusTaskLedger

extension Codec {
    public static var creditRequest: Codec<CreditRequest> {
        .record {
            try .init(
                queue: $0.next(\.queue, .settingName("queue")), view: $0.next(\.view, .uint64),
                number: $0.next(\.number, .varint), wanted: $0.next(\.wanted, .varint32("requested credits")),
                unused: $0.next(\.unused, .varint32("unused credits")),
                leaseCounts: $0.next(\.leaseCounts, .leaseCount.array(upTo: Limits.ledgers, "ledgers")))
        }
    }

    private static var leaseCount: Codec<CreditRequest.LeaseCount> {
        .record { try .init(ledger: $0.next(\.ledger, .ledgerID), count: $0.next(\.count, .varint32("leases"))) }
    }

    public static var creditGrant: Codec<CreditGrant> {
        .record {
            var grant = try CreditGrant(
                number: $0.next(\.number, .varint),
                credits: $0.next(\.credits, .varint32(upTo: Int(Limits.creditsPerGrant), "credits")))
            let code = try $0.next({ $0.shortage?.rawValue ?? 0 }, .uint8)
            grant.shortage = CreditShortage(rawValue: code)
            try $0.require(code == 0 || grant.shortage != nil, "credit shortage")
            return grant
        }
    }

    public static var creditShortage: Codec<CreditShortage> { .enumCase("credit shortage") }
}
