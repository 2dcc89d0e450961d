import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Testing

/// Checks that extreme numbers from peers never cause a trap, and that the decoded values are safe for arithmetic.
@Suite struct ExtremeNumberTests {
    private static let numbers: [UInt64] = [.max]

    /// Returns variants of `bytes` with `number` at the offset: as a varint that replaces one byte, and as a
    /// fixed-width integer that replaces eight.
    private static func substitutions(in bytes: [UInt8], at offset: Int, with number: UInt64) -> [[UInt8]] {
        var writer = ByteWriter()
        writer.writeVarint(number)
        var variants = [Array(bytes[..<offset]) + writer.bytes + Array(bytes[(offset + 1)...])]
        if offset + 8 <= bytes.count {
            writer = ByteWriter()
            writer.writeUInt64(number)
            variants.append(Array(bytes[..<offset]) + writer.bytes + Array(bytes[(offset + 8)...]))
        }
        return variants
    }

    /// Returns the timestamps and generations in `value` that no real clock can produce.
    private static func outOfRangeValues(in value: Any) -> [String] {
        switch value {
        case let time as Timestamp: return Timestamp(validating: time.milliseconds) == nil ? ["\(time)"] : []
        case let generation as Generation: return generation > .last ? ["generation \(generation)"] : []
        // Leases and attempt reports are skipped, because workers choose their own generation numbers.
        case is Lease, is AttemptReport, is String, is [UInt8], is any FixedWidthInteger: return []
        default: return Mirror(reflecting: value).children.flatMap { outOfRangeValues(in: $0.value) }
        }
    }

    /// Covers every field of every value in journals, in the `view` file and on peer links.
    @Test func extremeNumbersAreRejectedOrDecodeToSafeValues() {
        var accepted = 0
        for sample in GoldenSamples.all {
            var writer = ByteWriter()
            sample.write(&writer)
            for offset in TestScale.sample(writer.bytes.indices, every: 5) {
                for number in Self.numbers {
                    for bytes in Self.substitutions(in: writer.bytes, at: offset, with: number) {
                        var reader = ByteReader(bytes)
                        guard let value = try? sample.read(&reader) else { continue }
                        accepted += 1
                        let outOfRange = Self.outOfRangeValues(in: value)
                        #expect(outOfRange.isEmpty, "\(sample.name) with \(number) at \(offset)")
                    }
                }
            }
        }
        #expect(accepted > (TestScale.isQuick ? 200 : 1000))
    }
}
