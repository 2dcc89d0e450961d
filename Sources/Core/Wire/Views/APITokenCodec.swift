import ApusPrimitives
import ApusViews

// Encodes API tokens. Any new field that restricts a token must be marked essential, so that older decoders reject it.
// A node that skipped such a field would grant too much access.

extension ByteWriter {
    mutating func writeAPITokenSettings(_ value: APITokenSettings) {
        writeString(value.name)
        writeByteString(value.digest)
        writeUInt8(value.scopes.rawValue)
        writeTimestamp(value.createdAt)
        writeArray(value.queues) { $0.writeString($1) }
        writeArray(value.types) { $0.writeString($1) }
        writeOptional(value.rate) { $0.writeVarint(UInt64($1)) }
        writeOptional(value.expiresAt) { $0.writeTimestamp($1) }
        if let salt = value.accessKeySalt { writeField(1, isEssential: true) { $0.writeByteString(salt) } }
        writeEndOfFields()
    }
}

extension ByteReader {
    mutating func readAPITokenSettings() throws(WireError) -> APITokenSettings {
        var token = APITokenSettings(
            name: try readSettingName("token"),
            digest: try readByteString(upTo: Limits.tokenDigestBytes, "digest of a token"),
            scopes: TokenScopes(rawValue: try readUInt8()), createdAt: try readTimestamp())
        token.queues = try readTokenPatterns()
        token.types = try readTokenPatterns()
        token.rate = try readOptionalVarint32("rate of a token")
        token.expiresAt = try readOptionalTimestamp()
        try readFields { reader, number throws(WireError) in
            guard number == 1 else { return false }
            token.accessKeySalt = try reader.readByteString(upTo: Limits.tokenDigestBytes, "salt of an access key")
            return true
        }
        return token
    }

    private mutating func readTokenPatterns() throws(WireError) -> [String] {
        try readStrings(upTo: Limits.tokenPatterns, "patterns", eachUpTo: Limits.nameBytes, "pattern")
    }
}
