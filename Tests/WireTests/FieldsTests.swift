import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusWire

/// Numbered fields: what one version writes, and an earlier or a later one reads.
@Suite struct FieldsTests {
    /// A field as some version may write it.
    private struct Field: Equatable {
        var number: UInt64
        var value: [UInt8]
        var isEssential = false
    }

    private static func written(_ fields: [Field], isEnded: Bool = true) -> [UInt8] {
        var writer = ByteWriter()
        for field in fields {
            writer.writeField(field.number, isEssential: field.isEssential) { $0.writeByteString(field.value) }
        }
        if isEnded { writer.endFields() }
        return writer.bytes
    }

    /// Reads the fields whose numbers are known, and what was kept of the others.
    private static func read(
        _ bytes: [UInt8], knowing known: Set<UInt64>, isLast: Bool = false, keeping: Bool = false
    ) throws(WireError) -> (fields: [Field], kept: [UInt8]) {
        var fields: [Field] = []
        var reader = ByteReader(bytes)
        let kept = try reader.readFields(isLast: isLast, keeping: keeping) { reader, number throws(WireError) in
            guard known.contains(number) else { return false }
            fields.append(Field(number: number, value: try reader.readByteString(upTo: Limits.fieldBytes, "value")))
            return true
        }
        guard reader.remaining == 0 else { throw .trailingBytes(reader.remaining) }
        return (fields, kept)
    }

    private static func draw(_ random: inout SeededGenerator) -> [Field] {
        var number: UInt64 = 0
        return (0..<Int.random(in: 0...6, using: &random)).map { _ in
            number += UInt64.random(in: 1...200, using: &random)
            let length = Int.random(in: 0...300, using: &random)
            return Field(number: number, value: (0..<length).map { _ in .random(in: 0...255, using: &random) })
        }
    }

    /// Whatever a reader knows of them it finds, and it can keep the rest for a reader that knows more.
    @Test func everyReaderFindsWhatItKnows() throws {
        var random = SeededGenerator(seed: 1)
        for _ in 0..<2000 {
            let all = Self.draw(&random)
            let known = Set(all.map(\.number).filter { _ in Bool.random(using: &random) })
            let isLast = Bool.random(using: &random)
            let (fields, kept) = try Self.read(
                Self.written(all, isEnded: !isLast), knowing: known, isLast: isLast, keeping: true)
            #expect(fields == all.filter { known.contains($0.number) })
            let unknown = all.filter { !known.contains($0.number) }
            #expect(kept == Self.written(unknown, isEnded: false))
        }
    }

    @Test func changedOrCutFieldsNeverTrap() {
        var random = SeededGenerator(seed: 2)
        for _ in 0..<5000 {
            var bytes = Self.written(Self.draw(&random))
            if Bool.random(using: &random) { bytes.removeLast(Int.random(in: 1...bytes.count, using: &random)) }
            for _ in 0..<3 where !bytes.isEmpty {
                bytes[Int.random(in: bytes.indices, using: &random)] = .random(in: 0...255, using: &random)
            }
            // Refused is what is wanted of most.
            _ = try? Self.read(bytes, knowing: [1, 2, 3], keeping: true)
        }
    }

    @Test func anEssentialFieldIsRefusedByThoseWhoDoNotKnowIt() throws {
        let bytes = Self.written([Field(number: 3, value: [1]), Field(number: 7, value: [], isEssential: true)])
        #expect(throws: WireError.unknownField(7)) { try Self.read(bytes, knowing: [3]) }
        #expect(try Self.read(bytes, knowing: [7]).fields.map(\.number) == [7])
    }

    @Test func fieldsInAnotherOrderAreRefused() {
        for numbers in [[2, 1], [1, 1], [0]] as [[UInt64]] {
            var writer = ByteWriter()
            for number in numbers {
                writer.writeVarint(number << 1 | 1)
                writer.writeByteString([0])
            }
            writer.endFields()
            #expect(throws: WireError.self) { try Self.read(writer.bytes, knowing: [1, 2]) }
        }
    }

    /// A value inside of a field grows at its end, by fields of its own.
    @Test func aFieldMayHaveGrown() throws {
        func bytes(_ rest: (inout ByteWriter) -> Void) -> [UInt8] {
            var writer = ByteWriter()
            writer.writeField(1) {
                $0.writeByteString([5])
                rest(&$0)
            }
            writer.endFields()
            return writer.bytes
        }
        let grown = bytes { $0.writeField(1) { $0.writeUInt8(9) } }
        #expect(try Self.read(grown, knowing: [1]).fields == [Field(number: 1, value: [5])])
        #expect(throws: WireError.unknownField(1)) {
            try Self.read(bytes { $0.writeField(1, isEssential: true) { $0.writeUInt8(9) } }, knowing: [1])
        }
        #expect(throws: WireError.self) { try Self.read(bytes { $0.writeUInt8(9) }, knowing: [1]) }
    }

    /// A value may not reach beyond its field.
    @Test func aFieldThatIsTooShortIsRefused() {
        #expect(throws: WireError.invalid("length of a field")) {
            try Self.read([2, 1, 3, 0, 0, 0, 0], knowing: [1])
        }
    }

    // MARK: Tasks

    /// As a later version would write it.
    private static func taskOfLaterVersion(_ value: [UInt8], isEssential: Bool = false) -> [UInt8] {
        var writer = ByteWriter()
        writer.writeTaskSpec(GoldenSamples.spec)
        var bytes = writer.bytes
        bytes.removeLast()
        return bytes + written([Field(number: 1000, value: value, isEssential: isEssential)])
    }

    /// A task may pass through nodes that do not know all of it, and lose nothing.
    @Test func aTaskKeepsWhatALaterVersionSaysOfIt() throws {
        let bytes = Self.taskOfLaterVersion([1, 2, 3])
        let spec = try TaskSpec(encoded: bytes)
        #expect(spec != GoldenSamples.spec)
        #expect(spec.encoded == bytes)
        var without = spec
        without.unknownFields = []
        #expect(without == GoldenSamples.spec)
        // It counts for the limits of a node, too.
        #expect(spec.cost >= GoldenSamples.spec.cost + spec.unknownFields.count)
    }

    @Test func aTaskThatMayNotRunWithoutAFieldIsRefused() {
        #expect(throws: WireError.unknownField(1000)) {
            try TaskSpec(encoded: Self.taskOfLaterVersion([1], isEssential: true))
        }
        #expect(throws: WireError.tooLarge("unknown fields")) {
            try TaskSpec(encoded: Self.taskOfLaterVersion(Array(repeating: 0, count: Limits.keptFieldBytes)))
        }
    }
}
