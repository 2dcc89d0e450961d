import ApusPrimitives
import ApusTaskLedger

/// The header `Apus-Awaited`, which tells an endpoint what earlier attempts have waited for: `[{"id", "signal", "status"}]`.
///
/// It has no results: no signature covers a header, and servers take few bytes of it. The receiver reads them at the cluster.
enum AwaitedHeader {
    /// JSON in ASCII, with the latest ones that fit `HandlerLimits.awaitedHeaderBytes`. Nil: it has not waited for any.
    static func value(for awaited: [Awaited]) -> String? {
        var remainingBytes = HandlerLimits.awaitedHeaderBytes - 1
        let latest = awaited.map { encodeEntry($0) }.reversed().prefix { entry in
            remainingBytes -= entry.utf8.count + 1
            return remainingBytes >= 0
        }
        return latest.isEmpty ? nil : "[\(latest.reversed().joined(separator: ","))]"
    }

    private static func encodeEntry(_ awaited: Awaited) -> String {
        var members: [JSONValue.Member] = [.init("id", .string("\(awaited.id)"))]
        if let signal = awaited.signal { members.append(.init("signal", .string(signal))) }
        members.append(.init("status", awaited.outcome.map { .string($0.end.name) } ?? .null))
        return String(decoding: JSONValue.object(members).bytes, as: UTF8.self).utf16.map { unit in
            unit < 0x7F ? "\(Unicode.Scalar(UInt8(unit)))" : "\\u" + String(0x10000 + Int(unit), radix: 16).dropFirst()
        }.joined()
    }
}
