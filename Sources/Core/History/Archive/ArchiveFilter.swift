import ApusPrimitives

/// Matches a query directly against encoded archive entries, which is many times faster than decoding each entry.
struct ArchiveFilter {
    private let statuses: UInt64
    private let taskType: [UInt8]?
    private let queue: [UInt8]?
    private let labels: [(key: [UInt8], value: [UInt8])]
    /// The lowercased search text. Empty text matches every entry.
    private let text: [UInt8]
    private let isASCII: Bool
    /// The range of task IDs that start with the search text. Nil if the text cannot be an ID prefix.
    private let ids: ClosedRange<TaskID>?
    /// The search text parsed as a short ID, which is the last 8 hexadecimal digits of a task ID. Nil if the text is
    /// not of that form.
    private let shortID: UInt32?

    init(_ query: ArchiveQuery) {
        statuses = query.statuses
        taskType = query.taskType.map { Array($0.utf8) }
        queue = query.queue.map { Array($0.utf8) }
        labels = query.labels.map { (Array($0.key.utf8), Array($0.value.utf8)) }
        let wanted = query.text?.lowercased() ?? ""
        text = Array(wanted.utf8)
        isASCII = text.allSatisfy { $0 < 0x80 }
        let first = TaskID(wanted + "00000000-0000-0000-0000-000000000000".dropFirst(text.count))
        let last = TaskID(wanted + "ffffffff-ffff-ffff-ffff-ffffffffffff".dropFirst(text.count))
        ids = first.flatMap { first in last.map { first...$0 } }
        shortID = text.count == 8 ? UInt32(wanted, radix: 16) : nil
    }

    private func searchTextMatches(id: TaskID) -> Bool {
        ids?.contains(id) == true || UInt32(truncatingIfNeeded: id.low) == shortID
    }

    /// Returns whether an encoded entry matches the query.
    ///
    /// - Parameters:
    ///   - entry: A reader positioned just after the entry's key.
    ///   - file: The buffer that `entry` reads from.
    func matchesEntry(_ entry: inout ByteReader, id: TaskID, in file: UnsafeBufferPointer<UInt8>) throws(WireError)
        -> Bool
    {
        let status = try entry.readUInt8()
        guard statuses == 0 || statuses >> UInt64(status) & 1 == 1 else { return false }
        _ = try entry.readVarint()
        if try entry.readBool() { _ = try entry.readVarint() }
        var hasText = text.isEmpty || searchTextMatches(id: id)
        if try entry.readBool() {
            let workflow = try entry.readTaskID()
            hasText = hasText || searchTextMatches(id: workflow)
        }
        func readTextField() throws(WireError) -> UnsafeBufferPointer<UInt8> {
            let found = UnsafeBufferPointer(rebasing: file[try entry.skipPackedText()])
            hasText = hasText || containsSearchText(found)
            return found
        }
        let (type, queueName) = (try readTextField(), try readTextField())
        guard taskType?.elementsEqual(type) ?? true, queue?.elementsEqual(queueName) ?? true else { return false }
        for _ in 0..<ArchiveEntry.trailingTextFields { _ = try readTextField() }
        var matchedLabels = 0
        for _ in 0..<(try entry.readSize(upTo: Limits.metadataEntries)) {
            let (key, value) = (try readTextField(), try readTextField())
            for label in labels where label.key.elementsEqual(key) && label.value.elementsEqual(value) {
                matchedLabels += 1
            }
        }
        return hasText && matchedLabels >= labels.count
    }

    private func containsSearchText(_ field: UnsafeBufferPointer<UInt8>) -> Bool {
        if isASCII { return containsSearchTextIgnoringASCIICase(field) }
        guard field.contains(where: { $0 >= 0x80 }) else { return false }
        var lower = String(decoding: field, as: UTF8.self).lowercased()
        return lower.withUTF8(containsSearchTextIgnoringASCIICase)
    }

    private func containsSearchTextIgnoringASCIICase(_ field: UnsafeBufferPointer<UInt8>) -> Bool {
        var start = 0
        while start + text.count <= field.count {
            var equal = 0
            while equal < text.count {
                let byte = field[start + equal]
                guard (byte &- 0x41 < 26 ? byte | 0x20 : byte) == text[equal] else { break }
                equal += 1
            }
            if equal == text.count { return true }
            start += 1
        }
        return false
    }
}
