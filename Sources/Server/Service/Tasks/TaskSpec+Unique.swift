import ApusDigests
public import ApusTaskLedger

extension TaskSpec {
    /// Returns the internal ordering key of all tasks with this task's queue and type and the given deduplication key.
    public func derivedOrderingKey(forUniqueKey key: String) -> String {
        // The text is unambiguous, because queue names and task types cannot contain a newline.
        Uniqueness.orderingKey(for: BodyDigest(hashing: Array("\(queue)\n\(type)\n\(key)".utf8)))
    }

    /// Makes the payload the first element of the array to which duplicates are appended.
    public mutating func wrapPayloadInArray() { payload = [UInt8(ascii: "[")] + payload + [UInt8(ascii: "]")] }
}

extension BodyDigest {
    /// Creates a digest from the first half of the SHA-256 hash of `bytes`.
    public init(hashing bytes: [UInt8]) {
        var words: [UInt64] = [0, 0]
        for (index, byte) in SHA256.digest(of: bytes).prefix(16).enumerated() {
            words[index / 8] = words[index / 8] << 8 | UInt64(byte)
        }
        self.init(high: words[0], low: words[1])
    }
}
