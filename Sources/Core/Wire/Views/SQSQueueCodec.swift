import ApusPrimitives
import ApusViews

// Encodes a queue's SQS settings. Every count and length is less than the settings' cost, so `Limits.sqsQueueBytes`
// bounds them all.

extension ByteWriter {
    mutating func writeSQSQueueSettings(_ value: SQSQueueSettings) {
        writeString(value.name)
        writeUInt64(value.generation)
        writeTimestamp(value.createdAt)
        writeTimestamp(value.modifiedAt)
        for pairs in [value.attributes, value.tags] {
            writeArray(pairs.keys.indexSorted().flatMap { [$0, pairs[$0] ?? ""] }) { $0.writeString($1) }
        }
        writeEndOfFields()
    }

    mutating func writeSQSQueueChange(_ change: SQSQueueChange) {
        switch change {
        case .replace(nil): writeUInt8(1)
        case .replace(let value?):
            writeUInt8(2)
            writeSQSQueueSettings(value)
        case .create(let value):
            writeUInt8(3)
            writeSQSQueueSettings(value)
        case .update(let value, let removedTags):
            writeUInt8(4)
            writeSQSQueueSettings(value)
            writeArray(removedTags) { $0.writeString($1) }
        }
    }
}

extension ByteReader {
    mutating func readSQSQueueSettings() throws(WireError) -> SQSQueueSettings {
        var settings = SQSQueueSettings(
            name: try readString(upTo: Limits.sqsQueueBytes, "SQS name"), generation: try readUInt64(),
            createdAt: try readTimestamp())
        settings.modifiedAt = try readTimestamp()
        settings.attributes = try readSQSPairs()
        settings.tags = try readSQSPairs()
        try skipFields()
        return settings
    }

    mutating func readSQSQueueChange() throws(WireError) -> SQSQueueChange {
        switch try readUInt8() {
        case 1: .replace(nil)
        case 2: .replace(try readSQSQueueSettings())
        case 3: .create(try readSQSQueueSettings())
        case 4: .update(try readSQSQueueSettings(), removedTags: try readSQSStrings())
        default: throw .invalid("change of an SQS queue")
        }
    }

    private mutating func readSQSStrings() throws(WireError) -> [String] {
        try readStrings(upTo: Limits.sqsQueueBytes, "SQS settings", eachUpTo: Limits.sqsQueueBytes, "SQS setting")
    }

    private mutating func readSQSPairs() throws(WireError) -> [String: String] {
        let strings = try readSQSStrings()
        guard strings.count % 2 == 0 else { throw .invalid("SQS settings") }
        var pairs: [String: String] = [:]  // Bound: `Limits.sqsQueueBytes`.
        for index in stride(from: 0, to: strings.count, by: 2) { pairs[strings[index]] = strings[index + 1] }
        return pairs
    }
}
