import ApusTaskExecution

/// Finds what divides the fields of a file.
enum DelimiterDetector {
    /// Tabs and bars stand in few texts.
    private static let delimiters = Array(",;\t|".utf8)

    /// What makes a table of the first records: as many fields in each as in the first one, and more than one; more, if
    /// nothing stands in them.
    ///
    /// Nobody can tell `a, b;c` from `a;b, c` if all lines are such. Then it has to be said. Where nothing makes a table, it is what
    /// divides most records into as many fields, so that a message can tell of the others.
    static func detectDelimiter(of head: [UInt8], isWhole: Bool, at location: String) throws(HandlerError) -> UInt8 {
        var fitting: [UInt8] = []
        var best = (delimiter: UInt8(ascii: ","), share: 0)
        for delimiter in delimiters {
            let counts = sampleRecords(head, delimiter, isWhole: isWhole)
            guard let first = counts.first else { continue }
            if first.fields > 1, counts.allSatisfy({ $0.filled <= first.fields && $0.fields >= first.fields }) {
                fitting.append(delimiter)
            }
            let modalCount =
                Dictionary(grouping: counts.map(\.fields)) { $0 }.filter { $0.key > 1 }.map(\.value.count).max() ?? 0
            let share = modalCount * 100 / counts.count
            if share > best.share { best = (delimiter, share) }
        }
        // In each line a tab: nobody writes texts so.
        if fitting.contains(UInt8(ascii: "\t")) { return UInt8(ascii: "\t") }
        // `x;"a, b"` is not divided within the quotes.
        let whole = fitting.filter { delimiter in
            sampleRecords(head, delimiter, isWhole: isWhole).allSatisfy { !$0.hasLooseQuote }
        }
        if whole.count == 1 { fitting = whole }
        guard fitting.count > 1 else { return fitting.first ?? best.delimiter }
        let signs = fitting.map { "\"\(Character(Unicode.Scalar($0)))\"" }.joined(separator: " and ")
        throw .invalidPayload(
            """
            the delimiter of \(location) is ambiguous, because \(signs) are equally plausible; set "delimiter" in \
            payload.input
            """)
    }

    private struct Record {
        var fields: Int
        /// Up to the last one in which something stands.
        var filled: Int
        var hasLooseQuote: Bool

        init(_ reader: CSVReader) {
            fields = reader.fieldCount
            filled = (1...fields).last { !reader.isBlank(from: $0 - 1) } ?? 0
            hasLooseQuote = (0..<fields).contains { field in
                !reader[field].count(where: { $0 == UInt8(ascii: "\"") }).isMultiple(of: 2)
            }
        }
    }

    /// None if the delimiter cannot be one.
    private static func sampleRecords(_ head: [UInt8], _ delimiter: UInt8, isWhole: Bool) -> [Record] {
        var counts: [Record] = []
        do {
            var reader = CSVReader(try TextInput(.bytes(head), .utf8, at: ""), delimiter: delimiter, at: "")
            while counts.count <= HandlerLimits.dialectRecords, try reader.next() {
                if reader.isBlank { continue }
                counts.append(Record(reader))
            }
            // The last one may go on, unless it is the only one.
            if !isWhole, counts.count > 1 { counts.removeLast() }
        } catch {
            // Dropped: a quote that goes on after the head says nothing; else another delimiter fits better.
            if isWhole { return [] }
        }
        return counts
    }
}
