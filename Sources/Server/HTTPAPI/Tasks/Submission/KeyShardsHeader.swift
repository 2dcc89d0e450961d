import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

extension HTTPField.Name {
    static let apusKeyShards = fromLiteral("Apus-Key-Shards")
}

extension KeyAdvice {
    /// The value of `Apus-Key-Shards`: `any`, or a 256-bit hexadecimal number in which bit n is set for shard n.
    var headerValue: String {
        guard case .shards(let shards) = self else { return "any" }
        var digits = [UInt8](repeating: 0, count: 64)
        for shard in shards where !shard.isOrdering { digits[63 - Int(shard.number / 4)] |= 1 << (shard.number % 4) }
        return digits.map { String($0, radix: 16) }.joined()
    }
}

extension API {
    /// Returns the `Apus-Key-Shards` header for the response to a submission, or nil if it needs none.
    func keyShardsHeader(after specs: [TaskSpec]) async -> String? {
        guard specs.contains(where: { $0.idempotency != nil }) else { return nil }
        return await service.submission.keyAdvice(after: specs)?.headerValue
    }
}
