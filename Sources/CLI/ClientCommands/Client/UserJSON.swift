import ApusAPIModel
import ApusAPIReports
import ApusPrimitives

/// A response that contains users' JSON, such as payloads and results.
///
/// `JSONDecoder` rounds numbers, reorders keys and rejects some valid values, such as `1e999`. So users' values are replaced
/// by numbered placeholders before decoding, and their original bytes are put back afterwards.
private protocol ContainsUserJSON {
    /// The paths of the user-supplied values in the document. `*` matches every element of an array.
    static var userJSONPaths: [[String]] { get }

    mutating func restoreUserJSON(using originalForPlaceholder: (VerbatimJSON) -> VerbatimJSON)
}

extension ClusterClient.Response {
    /// Decodes the body of a successful response, and preserves payloads and results byte for byte as the cluster
    /// stores them.
    func decodePreservingUserJSON<Document: Decodable>(as type: Document.Type) throws -> Document {
        guard (200..<300).contains(status), let container = type as? any ContainsUserJSON.Type else {
            return try decodeSuccessBody(as: type)
        }
        var parser = JSONPullParser(body, maximumDepth: 5 * Limits.jsonDepth)
        // Dropped: the parse error, because `decodeSuccessBody` then reports that the response is not valid JSON.
        guard let ranges = try? parser.valueRanges(at: container.userJSONPaths) else {
            return try decodeSuccessBody(as: type)
        }
        var masked = self
        for (number, range) in ranges.enumerated().reversed() {
            masked.body.replaceSubrange(range, with: Array(String(number).utf8))
        }
        let decoded = try masked.decodeSuccessBody(as: type)
        guard var restored = decoded as? any ContainsUserJSON else { return decoded }
        restored.restoreUserJSON { placeholder in
            Int(placeholder.text).map { VerbatimJSON(Array(body[ranges[$0]])) } ?? placeholder
        }
        return restored as? Document ?? decoded
    }
}

extension JSONPullParser {
    /// Reads the next value, and returns the byte ranges of the non-null values at `paths`, in ascending order.
    fileprivate mutating func valueRanges(at paths: [[String]]) throws(JSONError) -> [Range<Int>] {
        func remainingPaths(afterKey component: String) -> [[String]] {
            paths.filter { $0.first == component }.map { Array($0.dropFirst()) }
        }
        let kind = try peekValueKind()
        let isMatch = paths.contains(where: \.isEmpty)
        guard !isMatch, !paths.isEmpty, kind == .object || kind == .array else {
            let range = try skipValue()
            return isMatch && kind != .null ? [range] : []
        }
        var found: [Range<Int>] = []
        var isFirst = true
        if kind == .object {
            try beginObject()
            while let key = try readNextKey(isFirst: &isFirst) {
                found += try valueRanges(at: remainingPaths(afterKey: key))
            }
        } else {
            try beginArray()
            while try advanceToNextElement(isFirst: &isFirst) {
                found += try valueRanges(at: remainingPaths(afterKey: "*"))
            }
        }
        return found
    }
}

extension TaskDocument: ContainsUserJSON {
    fileprivate static var userJSONPaths: [[String]] {
        [["payload"], ["result"], ["checkpoint"], ["parents", "*", "result"], ["awaited", "*", "result"]]
    }

    fileprivate mutating func restoreUserJSON(using originalForPlaceholder: (VerbatimJSON) -> VerbatimJSON) {
        func withOriginalResults(_ parents: [Parent]) -> [Parent] {
            parents.map { parent in
                var parent = parent
                parent.result = parent.result.map(originalForPlaceholder)
                return parent
            }
        }
        payload = payload.map(originalForPlaceholder)
        result = result.map(originalForPlaceholder)
        checkpoint = checkpoint.map(originalForPlaceholder)
        parents = withOriginalResults(parents)
        awaited = awaited.map(withOriginalResults)
    }
}

extension ScheduleDocument: ContainsUserJSON {
    fileprivate static var userJSONPaths: [[String]] { [["task", "payload"]] }

    fileprivate mutating func restoreUserJSON(using originalForPlaceholder: (VerbatimJSON) -> VerbatimJSON) {
        task.payload = task.payload.map(originalForPlaceholder)
    }
}

extension SchedulesDocument: ContainsUserJSON {
    fileprivate static var userJSONPaths: [[String]] { [["schedules", "*", "task", "payload"]] }

    fileprivate mutating func restoreUserJSON(using originalForPlaceholder: (VerbatimJSON) -> VerbatimJSON) {
        for index in schedules.indices { schedules[index].restoreUserJSON(using: originalForPlaceholder) }
    }
}

extension SubscriptionDocument: ContainsUserJSON {
    fileprivate static var userJSONPaths: [[String]] { [["task"]] }

    fileprivate mutating func restoreUserJSON(using originalForPlaceholder: (VerbatimJSON) -> VerbatimJSON) {
        task = originalForPlaceholder(task)
    }
}

extension SubscriptionsDocument: ContainsUserJSON {
    fileprivate static var userJSONPaths: [[String]] { [["subscriptions", "*", "task"]] }

    fileprivate mutating func restoreUserJSON(using originalForPlaceholder: (VerbatimJSON) -> VerbatimJSON) {
        for index in subscriptions.indices { subscriptions[index].restoreUserJSON(using: originalForPlaceholder) }
    }
}
