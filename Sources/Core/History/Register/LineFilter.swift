import ApusPrimitives

/// Compares a query with the bytes of a line, since to make a value of each would take many times as long.
struct LineFilter {
    private let statuses: UInt64
    private let taskType: [UInt8]?
    private let queue: [UInt8]?
    private let labels: [(key: [UInt8], value: [UInt8])]
    /// In lower case; empty: every line has it.
    private let text: [UInt8]
    private let isASCII: Bool
    /// The ids that begin with the text; nil: none does.
    private let ids: ClosedRange<TaskID>?
    /// Set if the text could be a short ID, which is the last 8 hexadecimal digits of an ID.
    private let shortID: UInt32?

    init(_ query: EndedQuery) {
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

    private func matches(_ id: TaskID) -> Bool {
        ids?.contains(id) == true || UInt32(truncatingIfNeeded: id.low) == shortID
    }

    /// - Parameters:
    ///   - line: stands behind the key of the line.
    ///   - file: the bytes of `line`.
    func fits(_ line: inout Unpacker, id: TaskID, in file: UnsafeBufferPointer<UInt8>) throws(Garbled) -> Bool {
        let status = try line.byte()
        guard statuses == 0 || statuses >> UInt64(status) & 1 == 1 else { return false }
        _ = try line.number()
        if try line.flag() { _ = try line.number() }
        var hasText = text.isEmpty || matches(id)
        if try line.flag() {
            let workflow = try line.id()
            hasText = hasText || matches(workflow)
        }
        func next() throws(Garbled) -> UnsafeBufferPointer<UInt8> {
            let found = UnsafeBufferPointer(rebasing: file[try line.textRange()])
            hasText = hasText || has(found)
            return found
        }
        let (type, place) = (try next(), try next())
        guard taskType?.elementsEqual(type) ?? true, queue?.elementsEqual(place) ?? true else { return false }
        for _ in 0..<EndedTask.furtherTexts { _ = try next() }
        var met = 0
        for _ in 0..<(try line.size(upTo: Limits.metadataEntries)) {
            let (key, value) = (try next(), try next())
            for label in labels where label.key.elementsEqual(key) && label.value.elementsEqual(value) { met += 1 }
        }
        return hasText && met >= labels.count
    }

    private func has(_ field: UnsafeBufferPointer<UInt8>) -> Bool {
        if isASCII { return hasInLowerCase(field) }
        guard field.contains(where: { $0 >= 0x80 }) else { return false }
        var lower = String(decoding: field, as: UTF8.self).lowercased()
        return lower.withUTF8(hasInLowerCase)
    }

    private func hasInLowerCase(_ field: UnsafeBufferPointer<UInt8>) -> Bool {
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
