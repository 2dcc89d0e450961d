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
        let words = SHA256.digest(of: bytes).withUnsafeBytes { $0.loadUnaligned(as: (UInt64, UInt64).self) }
        self.init(high: UInt64(bigEndian: words.0), low: UInt64(bigEndian: words.1))
    }
}
