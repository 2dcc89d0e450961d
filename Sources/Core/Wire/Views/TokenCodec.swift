import ApusPrimitives
import ApusViews

// Tokens of clients. Whatever narrows a token has to be an essential field: a node that skipped it would allow more.

extension ByteWriter {
    mutating func tokenSettings(_ value: TokenSettings) {
        string(value.name)
        byteString(value.digest)
        uint8(value.scopes.rawValue)
        timestamp(value.createdAt)
        array(value.queues) { $0.string($1) }
        array(value.types) { $0.string($1) }
        optional(value.rate) { $0.varint(UInt64($1)) }
        optional(value.expiresAt) { $0.timestamp($1) }
        endFields()
    }
}

extension ByteReader {
    mutating func tokenSettings() throws(WireError) -> TokenSettings {
        var token = TokenSettings(
            name: try settingName("token"), digest: try byteString(upTo: Limits.tokenDigestBytes, "digest of a token"),
            scopes: TokenScopes(rawValue: try uint8()), createdAt: try timestamp())
        token.queues = try patterns()
        token.types = try patterns()
        token.rate = try optional { (reader) throws(WireError) in try reader.varint32("rate of a token") }
        token.expiresAt = try optional { (reader) throws(WireError) in try reader.timestamp() }
        try skipFields()
        return token
    }

    private mutating func patterns() throws(WireError) -> [String] {
        try array(upTo: Limits.tokenPatterns, "patterns") { (reader) throws(WireError) in
            try reader.string(upTo: Limits.nameBytes, "pattern")
        }
    }
}
