import ApusPrimitives
import Glibc

/// The output that a trace produces.
package enum TraceOutput: Sendable {
    /// The trace only computes its hash.
    case hash
    /// The trace also writes a line for each event to standard error.
    case text
}

/// A 64-bit hash of all events in a world. Two runs with the same settings are identical if their hashes are equal.
///
/// Each event contributes its time, its node, its kind, and a detail value such as a length or a checksum. The mixing
/// function is like FNV-1a on 64-bit words, with a shift so that high bits affect low bits.
package struct Trace: Sendable {
    package enum Kind: UInt8, Sendable {
        case world, timer, slice, pool, datagram, connect, segment, disk, registry
        case start, crash, pause, resume, handler, client, unreachable, turn
    }

    package private(set) var hash: UInt64 = 0xcbf2_9ce4_8422_2325
    package let output: TraceOutput

    package init(_ output: TraceOutput) { self.output = output }

    @inline(__always)
    mutating func mixIntoHash(_ word: UInt64) {
        hash = (hash ^ word) &* 0x9E37_79B9_7F4A_7C15
        hash ^= hash >> 29
    }

    @inline(__always)
    mutating func recordEvent(_ kind: Kind, node: Int, at now: Instant, detail: UInt64 = 0) {
        mixIntoHash(UInt64(bitPattern: now.nanoseconds))
        mixIntoHash(UInt64(kind.rawValue) << 56 | UInt64(truncatingIfNeeded: node & 0xFF_FFFF) << 32 ^ detail)
        if case .text = output { writeTextLine("\(kind)", node: node, at: now, detail: String(detail, radix: 16)) }
    }

    /// Writes a line to the text trace, without changing the hash.
    func logText(_ message: @autoclosure () -> String, node: Int, at now: Instant) {
        if case .text = output { writeTextLine(message(), node: node, at: now, detail: "") }
    }

    private func writeTextLine(_ message: String, node: Int, at now: Instant, detail: String) {
        let seconds = now.nanoseconds / 1_000_000_000
        let fraction = String(1_000_000_000 + now.nanoseconds % 1_000_000_000).dropFirst()
        let line = "\(seconds).\(fraction) \(node < 0 ? "-" : String(node)) \(message) \(detail)\n"
        // Ignore write errors, which lose a line but do not affect the hash.
        _ = line.utf8.withContiguousStorageIfAvailable { Glibc.write(STDERR_FILENO, $0.baseAddress, $0.count) }
    }
}
