import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusWire

/// Tests numbered fields, which let earlier and later versions read each other's data.
@Suite struct NumberedFieldsTests {
    /// A field that any version might write.
    private struct Field: Equatable {
        var number: UInt64
        var value: [UInt8]
        var isEssential = false
    }

    private static func encode(_ fields: [Field], isEnded: Bool = true) -> [UInt8] {
        var writer = ByteWriter()
        for field in fields {
            writer.writeField(field.number, isEssential: field.isEssential) { $0.writeByteString(field.value) }
        }
        if isEnded { writer.writeEndOfFields() }
        return writer.bytes
    }

    /// Returns the decoded fields whose numbers are in `known`, and the preserved bytes of the other fields.
    private static func decode(
        _ bytes: [UInt8], knowing known: Set<UInt64>, isLast: Bool = false, keeping: Bool = false
    ) throws(WireError) -> (fields: [Field], kept: [UInt8]) {
        var fields: [Field] = []
        var reader = ByteReader(bytes)
        let kept = try reader.readFields(untilEndOfInput: isLast, keepingUnknownFields: keeping) {
            reader, number throws(WireError) in
            guard known.contains(number) else { return false }
            fields.append(Field(number: number, value: try reader.readByteString(upTo: Limits.fieldBytes, "value")))
            return true
        }
        guard reader.remaining == 0 else { throw .trailingBytes(reader.remaining) }
        return (fields, kept)
    }

    private static func randomFields(_ random: inout SeededGenerator) -> [Field] {
        var number: UInt64 = 0
        return (0..<Int.random(in: 0...6, using: &random)).map { _ in
            number += UInt64.random(in: 1...200, using: &random)
            let length = Int.random(in: 0...300, using: &random)
            return Field(number: number, value: (0..<length).map { _ in .random(in: 0...255, using: &random) })
        }
    }

    /// The preserved fields can be passed on to a reader that knows more of them.
    @Test func readerDecodesKnownFieldsAndPreservesUnknownOnes() throws {
        var random = SeededGenerator(seed: 1)
        for _ in 0..<2000 {
            let all = Self.randomFields(&random)
            let known = Set(all.map(\.number).filter { _ in Bool.random(using: &random) })
            let isLast = Bool.random(using: &random)
            let (fields, kept) = try Self.decode(
                Self.encode(all, isEnded: !isLast), knowing: known, isLast: isLast, keeping: true)
            #expect(fields == all.filter { known.contains($0.number) })
            let unknown = all.filter { !known.contains($0.number) }
            #expect(kept == Self.encode(unknown, isEnded: false))
        }
    }

    @Test func mutatedOrTruncatedFieldsNeverTrap() {
        var random = SeededGenerator(seed: 2)
        for _ in 0..<5000 {
            var bytes = Self.encode(Self.randomFields(&random))
            if Bool.random(using: &random) { bytes.removeLast(Int.random(in: 1...bytes.count, using: &random)) }
            for _ in 0..<3 where !bytes.isEmpty {
                bytes[Int.random(in: bytes.indices, using: &random)] = .random(in: 0...255, using: &random)
            }
            // Most inputs are rejected. The test only checks that none traps.
            _ = try? Self.decode(bytes, knowing: [1, 2, 3], keeping: true)
        }
    }

    @Test func unknownEssentialFieldIsRejected() throws {
        let bytes = Self.encode([Field(number: 3, value: [1]), Field(number: 7, value: [], isEssential: true)])
        #expect(throws: WireError.unknownField(7)) { try Self.decode(bytes, knowing: [3]) }
        #expect(try Self.decode(bytes, knowing: [7]).fields.map(\.number) == [7])
    }

    @Test func outOfOrderFieldsAreRejected() {
        for numbers in [[2, 1], [1, 1], [0]] as [[UInt64]] {
            var writer = ByteWriter()
            for number in numbers {
                writer.writeVarint(number << 1 | 1)
                writer.writeByteString([0])
            }
            writer.writeEndOfFields()
            #expect(throws: WireError.self) { try Self.decode(writer.bytes, knowing: [1, 2]) }
        }
    }

    /// A later version may extend a field's value by appending nested fields.
    @Test func fieldMayContainUnknownNestedFields() throws {
        func bytes(_ rest: (inout ByteWriter) -> Void) -> [UInt8] {
            var writer = ByteWriter()
            writer.writeField(1) {
                $0.writeByteString([5])
                rest(&$0)
            }
            writer.writeEndOfFields()
            return writer.bytes
        }
        let grown = bytes { $0.writeField(1) { $0.writeUInt8(9) } }
        #expect(try Self.decode(grown, knowing: [1]).fields == [Field(number: 1, value: [5])])
        #expect(throws: WireError.unknownField(1)) {
            try Self.decode(bytes { $0.writeField(1, isEssential: true) { $0.writeUInt8(9) } }, knowing: [1])
        }
        #expect(throws: WireError.self) { try Self.decode(bytes { $0.writeUInt8(9) }, knowing: [1]) }
    }

    @Test func valueLongerThanItsFieldIsRejected() {
        #expect(throws: WireError.invalid("length of a field")) {
            try Self.decode([2, 1, 3, 0, 0, 0, 0], knowing: [1])
        }
    }

    // MARK: Tasks

    /// Returns an encoded task with an extra field, as a later version would write it.
    private static func taskOfLaterVersion(_ value: [UInt8], isEssential: Bool = false) -> [UInt8] {
        var writer = ByteWriter()
        writer.writeTaskSpec(GoldenSamples.spec)
        var bytes = writer.bytes
        bytes.removeLast()
        return bytes + encode([Field(number: 1000, value: value, isEssential: isEssential)])
    }

    /// A task must lose nothing when it passes through nodes that do not know all of its fields.
    @Test func taskPreservesUnknownFields() throws {
        let bytes = Self.taskOfLaterVersion([1, 2, 3])
        let spec = try TaskSpec(encoded: bytes)
        #expect(spec != GoldenSamples.spec)
        #expect(spec.encoded == bytes)
        var without = spec
        without.unknownFields = []
        #expect(without == GoldenSamples.spec)
        // Unknown fields also count toward a node's limits.
        #expect(spec.cost >= GoldenSamples.spec.cost + spec.unknownFields.count)
    }

    @Test func taskWithEssentialOrOversizedUnknownFieldIsRejected() {
        #expect(throws: WireError.unknownField(1000)) {
            try TaskSpec(encoded: Self.taskOfLaterVersion([1], isEssential: true))
        }
        #expect(throws: WireError.tooLarge("unknown fields")) {
            try TaskSpec(encoded: Self.taskOfLaterVersion(Array(repeating: 0, count: Limits.keptFieldBytes)))
        }
    }
}
