import ApusTaskExecution

/// The `process` task type. For a string payload, it counts lines, words and characters. Any other payload is run as a
/// `data` query.
///
///     "the quick brown fox"
///
/// The result for a string is `{"lines", "words", "characters", "bytes"}`. A line ends with LF, CR, CRLF or the end of
/// the text. Words are separated by whitespace, and characters are extended grapheme clusters.
struct ProcessHandler: TaskHandler {
    let taskType = "process"
    var memory = HandlerMemory()

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard
            let text = try await OffloadPool.shared.run({ cancellation in
                try Self.textStatisticsJSON(forPayload: attempt.payload, cancellation: cancellation)
            })
        else {
            return try await DataHandler(memory: memory).run(attempt)
        }
        return text
    }

    /// Returns the encoded counts for a string payload, or nil if the payload is not a string.
    private static func textStatisticsJSON(forPayload payload: [UInt8], cancellation: CancellationFlag) throws
        -> [UInt8]?
    {
        guard case .string(let text) = try JSONParser.parse(payload) else { return nil }
        var lines: Int64 = 0
        var words: Int64 = 0
        var characters: Int64 = 0
        var isInLine = false
        var isInWord = false
        for character in text {
            if characters % 4096 == 0 { try cancellation.throwIfCancelled() }
            characters += 1
            if !character.isWhitespace, !isInWord { words += 1 }
            isInWord = !character.isWhitespace
            if character.isNewline { lines += 1 }
            isInLine = !character.isNewline
        }
        if isInLine { lines += 1 }
        return OrderedJSON.object([
            .init("lines", .integer(lines)), .init("words", .integer(words)),
            .init("characters", .integer(characters)), .init("bytes", .integer(Int64(text.utf8.count))),
        ]).bytes
    }
}
