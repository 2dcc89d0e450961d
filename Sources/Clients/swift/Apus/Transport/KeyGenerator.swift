import Foundation
import Synchronization

/// Generates idempotency keys that the current node is responsible for, so that it need not forward submissions.
///
/// Nodes advise which keys to use in the `Apus-Key-Shards` header. Outdated advice costs only a network hop.
package final class KeyGenerator: Sendable {
    /// A task type and its queue. A node's advice depends on the limits of both.
    struct TaskKind: Hashable, Sendable {
        let type: String
        let queue: String?
    }

    private static let maxKinds = 1000

    /// The 64 hexadecimal digits of each kind's header, as numbers.
    private let shards = Mutex<[TaskKind: [Int]]>([:])

    func nextKey(for kind: TaskKind) -> String {
        guard let digits = shards.withLock({ $0[kind] }) else { return UUID().uuidString }
        while true {
            let stem = UUID().uuidString.dropLast()
            let state = stem.utf8.reduce(Self.mix(0xCBF2_9CE4_8422_2325, 1), Self.mix)
            for byte in "0123456789ABCDEF".utf8 {
                // The hash must match that of `KeyShard` in the nodes.
                var hash = Self.mix(state, byte)
                hash ^= hash >> 32
                hash ^= hash >> 16
                let shard = Int(UInt8(truncatingIfNeeded: hash ^ (hash >> 8)))
                if digits[63 - shard / 4] >> (shard % 4) & 1 == 1 { return stem + String(UnicodeScalar(byte)) }
            }
        }
    }

    /// One step of FNV-1a.
    private static func mix(_ state: UInt64, _ byte: UInt8) -> UInt64 { (state ^ UInt64(byte)) &* 0x100_0000_01B3 }

    /// Applies the header of a submission's response. Any value but a set of shards means random keys.
    func follow(_ header: String, for kind: TaskKind) {
        let digits = header.compactMap(\.hexDigitValue)
        let isValid = header.utf8.count == 64 && digits.count == 64 && digits.contains { $0 != 0 }
        shards.withLock { shards in
            if shards.count >= Self.maxKinds { shards = [:] }
            shards[kind] = isValid ? digits : nil
        }
    }

    func reset() { shards.withLock { $0 = [:] } }
}
