import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Computes a digest of a request. Comparing digests shows whether a request that reuses an idempotency key is a repeat
/// or a different request.
///
/// A task's digest covers the field values byte for byte as the client sent them. The digest excludes the idempotency
/// key, and does not depend on the order of the fields or on which alias of a field name was used.
enum Fingerprint {
    private static let fields = TaskField.allCases.filter { $0 != .idempotencyKey }
    private static let labels = fields.map { Array("\($0.names[0]):".utf8) }

    /// - Parameter rangeOfValue: Returns where a field's value is in `bytes`, or nil if it is absent or null.
    static func digest(ofFieldsIn bytes: [UInt8], rangeOfValue: (TaskField) -> Range<Int>?) -> BodyDigest {
        var text: [UInt8] = []
        text.reserveCapacity(256 + (rangeOfValue(.payload)?.count ?? 0))
        for (index, field) in fields.enumerated() {
            guard let range = rangeOfValue(field) else { continue }
            let value = bytes[trimmingWhitespaceAndColons(from: range, in: bytes)]
            text += labels[index]
            text.appendDigits(of: UInt64(value.count))
            text.append(UInt8(ascii: ":"))
            text += value
        }
        return digest(ofBytes: text)
    }

    /// Returns a digest of the whole body, for requests that count as equal only if all their bytes are equal.
    static func digest(ofBytes body: [UInt8]) -> BodyDigest { BodyDigest(hashing: body) }

    private static func trimmingWhitespaceAndColons(from range: Range<Int>, in bytes: [UInt8]) -> Range<Int> {
        let isSpace = { (byte: UInt8) in byte == 0x20 || (0x09...0x0D).contains(byte) || byte == UInt8(ascii: ":") }
        var range = range
        while let first = range.first, isSpace(bytes[first]) { range = range.dropFirst() }
        while let last = range.last, isSpace(bytes[last]) { range = range.dropLast() }
        return range
    }
}
