public import ApusPrimitives

/// A text that somebody looks for in tasks. Letters of either case count as equal.
public struct TextSearch: Sendable {
    private let needle: [UInt8]
    /// For each beginning of the needle, the length of the longest shorter one with which it ends.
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

    /// In its type, queue, id, workflow's id, keys, metadata, submitter or error.
    public func matches(_ record: TaskRecord, andPayload: Bool = false) -> Bool {
        let spec = record.spec
        if matches(spec.type) || matches(spec.queue) || matches(record.id) { return true }
        for label in spec.metadata where matches(label) { return true }
        if let part = spec.workflow, matches(part.ref) || matches(part.workflow) { return true }
        if matches(spec.idempotency?.key) || matches(spec.orderingKey) || matches(spec.fairnessKey)
            || matches(spec.submittedBy)
        {
            return true
        }
        if let failure = record.failure, matches(failure.type) || matches(failure.message) { return true }
        return andPayload && spec.payload.withUnsafeBufferPointer(matches)
    }

    public func matches(_ text: String?) -> Bool {
        guard var text, !text.isEmpty else { return false }
        return text.withUTF8(matches)
    }

    /// Also as lists show it: `customer=7`.
    private func matches(_ label: TaskSpec.Label) -> Bool {
        needle.contains(UInt8(ascii: "="))
            ? matches(label.key + "=" + label.value) : matches(label.value) || matches(label.key)
    }

    /// A short number is somewhere in hundreds of a million ids, and would hide the order that it is meant for.
    private func matches(_ id: TaskID) -> Bool {
        guard mayBeID else { return false }
        if needle.count >= Self.minimumIDSubstringLength { return matches(id.description) }
        return needle.indices.allSatisfy { index in
            let digit = UInt8(id.high >> UInt64(60 - 4 * index) & 0xF)
            return needle[index] == digit + (digit < 10 ? 0x30 : 0x57)
        }
    }

    private func matches(_ bytes: UnsafeBufferPointer<UInt8>) -> Bool {
        guard !isASCII else { return contains(bytes) }
        guard bytes.contains(where: { $0 >= 0x80 }) else { return false }
        var lowered = String(decoding: bytes, as: UTF8.self).lowercased()
        return lowered.withUTF8(contains)
    }

    /// Reads each byte once (Knuth, Morris and Pratt): a payload may be a megabyte of one letter.
    private func contains(_ bytes: UnsafeBufferPointer<UInt8>) -> Bool {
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

    /// Characters from which on a text is looked for at the beginning of ids, and anywhere in them.
    private static let minimumIDPrefixLength = 4
    private static let minimumIDSubstringLength = 8
}

extension Limits {
    public static let searchedTextBytes = 256
    /// Tasks that one list is asked for by their ids.
    public static let listedIDs = 100
    /// What a list by `WaitReason` tells owners that nobody serves.
    public static let unservedKinds = 10_000
}
