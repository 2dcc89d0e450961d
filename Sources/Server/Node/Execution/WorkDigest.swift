import ApusPeers
import ApusPrimitives
import ApusTaskLedger

/// Computes a nonzero 64-bit digest of a task or message. Tasks with the same type and payload have the same digest.
/// Only the two ends of a large payload are hashed, to keep the digest cheap.
enum WorkDigest {
    static func compute(_ spec: TaskSpec) -> UInt64 {
        spec.payloadReference?.workDigest ?? computeDigest(name: spec.type, content: spec.payload, seed: 0)
    }

    /// Returns the digest of a message. The digest includes the Apus version, so that a message that crashed one
    /// version is tried again after an upgrade.
    static func compute(_ frame: Frame, from sender: NodeName) -> UInt64 {
        computeDigest(name: sender.rawValue, content: frame.body, seed: UInt64(frame.tag) ^ release)
    }

    private static let release = computeDigest(name: Release.version, content: [], seed: 1)

    private static func computeDigest(name: String, content: [UInt8], seed: UInt64) -> UInt64 {
        var digest = mixedDigest(UInt64(content.count), withWord: 0x9E37_79B9_7F4A_7C15 ^ seed)
        var name = name
        name.withUTF8 { mixBytes(UnsafeRawBufferPointer($0), into: &digest) }
        content.withUnsafeBytes { bytes in
            mixBytes(UnsafeRawBufferPointer(rebasing: bytes.prefix(Limits.digestedBytes)), into: &digest)
            let rest = min(Limits.digestedBytes, max(0, bytes.count - Limits.digestedBytes))
            mixBytes(UnsafeRawBufferPointer(rebasing: bytes.suffix(rest)), into: &digest)
        }
        return max(1, digest)
    }

    private static func mixBytes(_ bytes: UnsafeRawBufferPointer, into digest: inout UInt64) {
        var position = 0
        while position + 8 <= bytes.count {
            digest = mixedDigest(digest, withWord: bytes.loadUnaligned(fromByteOffset: position, as: UInt64.self))
            position += 8
        }
        var rest = UInt64(bytes.count - position)
        while position < bytes.count {
            rest = rest << 8 | UInt64(bytes[position])
            position += 1
        }
        digest = mixedDigest(digest, withWord: rest)
    }

    private static func mixedDigest(_ digest: UInt64, withWord word: UInt64) -> UInt64 {
        let product = (digest ^ word).multipliedFullWidth(by: 0xD6E8_FEB8_6659_FD93)
        return product.high ^ product.low &+ 0x2545_F491_4F6C_DD1D
    }
}

extension Limits {
    /// The number of bytes hashed at each end of a payload.
    static let digestedBytes = 4096
}
