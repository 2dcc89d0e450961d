import ApusTaskLedger

/// Builds the `Apus-Awaited` request header, which lists the tasks and signals that earlier attempts of a task have
/// waited for: `[{"id", "signal", "status"}]`.
///
/// The header omits results, because headers are not signed and servers limit their size. The receiving endpoint
/// fetches results from the cluster.
enum AwaitedHeader {
    /// Returns ASCII-only JSON with the latest entries that fit `HandlerLimits.awaitedHeaderBytes`, or nil if there are
    /// no entries.
    static func headerValue(for awaited: [Awaited]) -> String? {
        var remainingBytes = HandlerLimits.awaitedHeaderBytes - 1
        let latest = awaited.map { encodeAsASCIIJSON($0) }.reversed().prefix { entry in
            remainingBytes -= entry.utf8.count + 1
            return remainingBytes >= 0
        }
        return latest.isEmpty ? nil : "[\(latest.reversed().joined(separator: ","))]"
    }

    private static func encodeAsASCIIJSON(_ awaited: Awaited) -> String {
        var members: [OrderedJSON.Member] = [.init("id", .string("\(awaited.id)"))]
        if let signal = awaited.signal { members.append(.init("signal", .string(signal))) }
        members.append(.init("status", awaited.outcome.map { .string($0.end.name) } ?? .null))
        return String(decoding: OrderedJSON.object(members).bytes, as: UTF8.self).utf16.map { unit in
            unit < 0x7F ? "\(Unicode.Scalar(UInt8(unit)))" : "\\u" + String(0x10000 + Int(unit), radix: 16).dropFirst()
        }.joined()
    }
}
