import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Testing

/// Numbers of others, as far as they go: what is read of them can be counted on, and nothing traps.
@Suite struct ExtremesTests {
    private static let numbers: [UInt64] = [.max]

    /// As a varint in place of the byte, and as 8 bytes in place of 8.
    private static func changed(_ bytes: [UInt8], at place: Int, to number: UInt64) -> [[UInt8]] {
        var writer = ByteWriter()
        writer.writeVarint(number)
        var some = [Array(bytes[..<place]) + writer.bytes + Array(bytes[(place + 1)...])]
        if place + 8 <= bytes.count {
            writer = ByteWriter()
            writer.writeUInt64(number)
            some.append(Array(bytes[..<place]) + writer.bytes + Array(bytes[(place + 8)...]))
        }
        return some
    }

    /// Times and generations in `value` that no clock leads to.
    private static func strange(_ value: Any) -> [String] {
        switch value {
        case let time as Timestamp: return Timestamp(validating: time.milliseconds) == nil ? ["\(time)"] : []
        case let generation as Generation: return generation > .last ? ["generation \(generation)"] : []
        // Workers have numbers of their own.
        case is Lease, is AttemptReport, is String, is [UInt8], is any FixedWidthInteger: return []
        default: return Mirror(reflecting: value).children.flatMap { strange($0.value) }
        }
    }

    /// Everything that journals, the file `view` and links carry, with each of its fields.
    @Test func everyNumberIsTakenOrRefused() {
        var taken = 0
        for sample in GoldenSamples.all {
            var writer = ByteWriter()
            sample.write(&writer)
            for place in TestScale.sample(writer.bytes.indices, every: 5) {
                for number in Self.numbers {
                    for bytes in Self.changed(writer.bytes, at: place, to: number) {
                        var reader = ByteReader(bytes)
                        guard let value = try? sample.read(&reader) else { continue }
                        taken += 1
                        let strange = Self.strange(value)
                        #expect(strange.isEmpty, "\(sample.name) with \(number) at \(place)")
                    }
                }
            }
        }
        #expect(taken > (TestScale.isQuick ? 200 : 1000))
    }
}
