import ApusTaskExecution

/// Detects the field delimiter of a CSV file.
enum DelimiterDetector {
    /// The candidate delimiters. Tabs and vertical bars rarely occur in ordinary text.
    private static let delimiters = Array(",;\t|".utf8)

    /// Detects the delimiter from the first records of the input. A delimiter fits if it splits every sampled record
    /// into the same number of fields, and that number is at least two. Extra blank fields are ignored.
    ///
    /// Throws if several delimiters fit, for example if all lines look like `a, b;c`. If no delimiter fits, returns the
    /// delimiter that gives the largest share of records the same field count. A later error can then point to the
    /// records that differ.
    static func detectDelimiter(in leadingBytes: [UInt8], isEntireInput: Bool, errorLocation location: String)
        throws(HandlerError) -> UInt8
    {
        var fitting: [UInt8] = []
        var best = (delimiter: UInt8(ascii: ","), share: 0)
        for delimiter in delimiters {
            let counts = parseSampleRecords(in: leadingBytes, delimiter: delimiter, isEntireInput: isEntireInput)
            guard let first = counts.first else { continue }
            if first.fields > 1, counts.allSatisfy({ $0.filled <= first.fields && $0.fields >= first.fields }) {
                fitting.append(delimiter)
            }
            let modalCount =
                Dictionary(grouping: counts.map(\.fields)) { $0 }.filter { $0.key > 1 }.map(\.value.count).max() ?? 0
            let share = modalCount * 100 / counts.count
            if share > best.share { best = (delimiter, share) }
        }
        // Prefer tabs, because ordinary text does not have a tab on every line.
        if fitting.contains(UInt8(ascii: "\t")) { return UInt8(ascii: "\t") }
        // Prefer a delimiter that does not split a quoted field. In `x;"a, b"`, the semicolon wins over the comma.
        let whole = fitting.filter { delimiter in
            parseSampleRecords(in: leadingBytes, delimiter: delimiter, isEntireInput: isEntireInput).allSatisfy {
                !$0.hasLooseQuote
            }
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
        /// The number of fields up to and including the last non-blank one.
        var filled: Int
        var hasLooseQuote: Bool

        init(_ reader: CSVReader) {
            fields = reader.fieldCount
            filled = (1...fields).last { !reader.areFieldsBlank(fromIndex: $0 - 1) } ?? 0
            hasLooseQuote = (0..<fields).contains { field in
                !reader[field].count(where: { $0 == UInt8(ascii: "\"") }).isMultiple(of: 2)
            }
        }
    }

    /// Parses the first records of `leadingBytes` with `delimiter`. Returns an empty array if `isEntireInput` is true
    /// and parsing fails.
    private static func parseSampleRecords(in leadingBytes: [UInt8], delimiter: UInt8, isEntireInput: Bool) -> [Record]
    {
        var counts: [Record] = []
        do {
            var reader = CSVReader(try TextInput(.bytes(leadingBytes), .utf8, at: ""), delimiter: delimiter, at: "")
            while counts.count <= HandlerLimits.dialectRecords, try reader.advanceToNextRecord() {
                if reader.isBlank { continue }
                counts.append(Record(reader))
            }
            // Ignore the last record, which may be incomplete, unless it is the only one.
            if !isEntireInput, counts.count > 1 { counts.removeLast() }
        } catch {
            // Dropped: a CSV parsing error; either the sample ends inside a quote, or this delimiter is wrong.
            if isEntireInput { return [] }
        }
        return counts
    }
}
