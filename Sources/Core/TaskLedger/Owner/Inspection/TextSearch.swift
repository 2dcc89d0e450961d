public import ApusPrimitives

/// A case-insensitive substring search in the fields of tasks.
public struct TextSearch: Sendable {
    private let needle: [UInt8]
    /// The Knuth-Morris-Pratt failure function: for each prefix of the needle, the length of its longest proper prefix
    /// that is also a suffix.
    private let borders: [Int]
    private let isASCII: Bool
    private let mayBeID: Bool

    public init(_ text: String) {
        needle = Array(text.lowercased().utf8)
        var borders = [0]
        for byte in needle.dropFirst() {
            var length = borders[borders.count - 1]
            while length > 0, needle[length] != byte { length = borders[length - 1] }
            borders.append(needle[length] == byte ? length + 1 : 0)
        }
        self.borders = borders
        isASCII = needle.allSatisfy { $0 < 0x80 }
        mayBeID = needle.count >= Self.minimumIDPrefixLength && text.allSatisfy { $0.isHexDigit || $0 == "-" }
    }

    /// Returns whether the search text occurs in the task's type, queue, ID, workflow ID, keys, metadata, submitter or
    /// error. Also searches the payload if `includingPayload` is true and the payload is in memory.
    public func matches(_ record: TaskRecord, includingPayload: Bool = false) -> Bool {
        let spec = record.spec
        if matches(spec.type) || matches(spec.queue) || matches(record.id) { return true }
        for label in spec.metadata where matches(label) { return true }
        if let part = spec.workflow, matches(part.ref) || matches(part.workflow) { return true }
        if matches(spec.idempotency?.key) || matches(spec.orderingKey) || matches(spec.fairnessKey)
            || matches(spec.keyClaim?.orderingKey) || matches(spec.submittedBy)
        {
            return true
        }
        if let failure = record.failure, matches(failure.type) || matches(failure.message) { return true }
        return includingPayload && spec.payloadReference == nil && matches(payload: spec.payload)
    }

    public func matches(payload: [UInt8]) -> Bool { payload.withUnsafeBufferPointer(matches) }

    public func matches(_ text: String?) -> Bool {
        guard var text, !text.isEmpty else { return false }
        return text.withUTF8(matches)
    }

    /// Returns whether the search text occurs in a metadata label's key or value. Text with an equals sign is matched
    /// against the form `key=value`.
    private func matches(_ label: TaskSpec.Label) -> Bool {
        needle.contains(UInt8(ascii: "="))
            ? matches(label.key + "=" + label.value) : matches(label.value) || matches(label.key)
    }

    /// Returns whether the search text occurs in a task ID. Short text matches only at the start of the ID. Otherwise,
    /// a search for a short number, such as an order number, would match hundreds of unrelated IDs in a million.
    private func matches(_ id: TaskID) -> Bool {
        guard mayBeID else { return false }
        if needle.count >= Self.minimumIDSubstringLength { return matches(id.description) }
        return needle.indices.allSatisfy { index in
            let digit = UInt8(id.high >> UInt64(60 - 4 * index) & 0xF)
            return needle[index] == digit + (digit < 10 ? 0x30 : 0x57)
        }
    }

    private func matches(_ bytes: UnsafeBufferPointer<UInt8>) -> Bool {
        guard !isASCII else { return containsSearchText(bytes) }
        guard bytes.contains(where: { $0 >= 0x80 }) else { return false }
        var lowered = String(decoding: bytes, as: UTF8.self).lowercased()
        return lowered.withUTF8(containsSearchText)
    }

    /// Returns whether `bytes` contains the search text, ignoring ASCII case. Uses the linear-time Knuth-Morris-Pratt
    /// algorithm, because a naive search would be slow on a large, repetitive payload.
    private func containsSearchText(_ bytes: UnsafeBufferPointer<UInt8>) -> Bool {
        guard bytes.count >= needle.count else { return false }
        guard !needle.isEmpty else { return true }
        var length = 0
        for byte in bytes {
            let byte = byte &- 0x41 < 26 ? byte | 0x20 : byte
            while length > 0, needle[length] != byte { length = borders[length - 1] }
            if needle[length] == byte { length += 1 }
            if length == needle.count { return true }
        }
        return false
    }

    /// The minimum text length for matching the start of an ID.
    private static let minimumIDPrefixLength = 4
    private static let minimumIDSubstringLength = 8
}

extension Limits {
    public static let searchedTextBytes = 256
    /// The maximum number of task IDs in one list request.
    public static let listedIDs = 100
    /// The maximum number of (queue, task type) pairs that a node reports as having no executor. A node sends these
    /// pairs to the task owners when it lists tasks by `WaitReason`.
    public static let unservedKinds = 10_000
}
