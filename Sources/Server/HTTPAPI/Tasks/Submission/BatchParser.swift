import ApusPrimitives
import ApusViews

/// Parses a batch submission: a JSON array, or NDJSON with one task per line. Blank lines are skipped.
///
/// A syntax error in an array rejects the whole batch. In NDJSON, a syntax error rejects only the affected line.
enum BatchParser {
    enum Item {
        case task(SubmissionParser.Outcome)
        case malformed(JSONError)
        /// The request's token is not allowed to submit this task.
        case rejected(Problem)
    }

    /// Parses the body into one item per task.
    ///
    /// - Parameter isNDJSON: Whether the media type declares NDJSON. If nil, a body that starts with `[` is an array,
    ///   and any other body is NDJSON.
    static func parse(_ body: [UInt8], isNDJSON: Bool?, now: Timestamp, settings: ClusterSettings? = nil)
        throws(Problem)
        -> [Item]
    {
        var parser = JSONPullParser(body)
        parser.skipWhitespace()
        // An empty body is a valid batch only if the media type declares NDJSON.
        let startsArray = parser.position == body.count || body[parser.position] == UInt8(ascii: "[")
        return isNDJSON ?? !startsArray
            ? try parseNDJSON(body, now: now, settings: settings)
            : try parseJSONArray(from: parser, now: now, settings: settings)
    }

    private static func parseJSONArray(from start: JSONPullParser, now: Timestamp, settings: ClusterSettings?)
        throws(Problem)
        -> [Item]
    {
        var parser = start
        var items: [Item] = []
        do {
            guard try parser.peekValueKind() == .array else {
                throw Problem.invalid(
                    at: "", "the body must be a JSON array of tasks, or NDJSON with Content-Type: application/x-ndjson")
            }
            try parser.beginArray()
            var isFirst = true
            while try parser.advanceToNextElement(isFirst: &isFirst) {
                try throwIfBatchIsFull(items)
                items.append(.task(try parseTask(from: &parser, now: now, settings: settings)))
            }
            try parser.requireEndOfInput()
        } catch let error as JSONError {
            throw Problem.malformedJSON(error)
        } catch let problem as Problem {
            throw problem
        } catch {
            // This catch is unreachable, but the compiler cannot prove that no other error type is thrown.
            throw Problem(.internalError, "could not parse the batch")
        }
        return items
    }

    private static func parseNDJSON(_ body: [UInt8], now: Timestamp, settings: ClusterSettings?) throws(Problem)
        -> [Item]
    {
        var items: [Item] = []
        var start = 0
        while start < body.count {
            let end = body[start...].firstIndex(of: UInt8(ascii: "\n")) ?? body.count
            var parser = JSONPullParser(body, in: start..<end)
            start = end + 1
            parser.skipWhitespace()
            if parser.position == end { continue }
            try throwIfBatchIsFull(items)
            do {
                let outcome = try parseTask(from: &parser, now: now, settings: settings)
                try parser.requireEndOfInput()
                items.append(.task(outcome))
            } catch {
                items.append(.malformed(error))
            }
        }
        return items
    }

    private static func parseTask(
        from parser: inout JSONPullParser, now: Timestamp, settings: ClusterSettings?
    ) throws(JSONError) -> SubmissionParser.Outcome {
        try SubmissionParser.parse(&parser, now: now, settings: settings, errorLimit: APILimits.reportedBatchErrors)
    }

    private static func throwIfBatchIsFull(_ items: [Item]) throws(Problem) {
        guard items.count < Limits.batchTasks else {
            throw Problem(
                .contentTooLarge, "a batch can contain at most \(Limits.batchTasks) tasks; nothing was accepted")
        }
    }
}
