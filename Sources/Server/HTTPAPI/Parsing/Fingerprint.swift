import ApusService
import ApusTaskLedger

/// Computes a digest of a request. Comparing digests shows whether a request that reuses an idempotency key is a repeat
/// or a different request.
///
/// A task's digest covers the field values byte for byte as the client sent them. The digest excludes the idempotency
/// key, and does not depend on the order of the fields or on which alias of a field name was used.
enum Fingerprint {
    static func digest(ofFields values: [(field: TaskField, range: Range<Int>)], in bytes: [UInt8]) -> BodyDigest {
        var text: [UInt8] = []
        for field in TaskField.allCases where field != .idempotencyKey {
            guard let range = values.first(where: { $0.field == field })?.range else { continue }
            let value = bytes[trimmingWhitespaceAndColons(from: range, in: bytes)]
            if value.elementsEqual("null".utf8) { continue }
            text += "\(field.names[0]):\(value.count):".utf8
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
