import ApusPrimitives
import ApusTaskExecution

/// The decoded payload of a `data` task. `DataHandler` documents its fields.
struct DataQuery: Sendable {
    enum Source: Sendable {
        case csv(CSVTable.Format, Content)
        case json(Content, TextInput.Encoding?, recordPath: String?)
        /// JSON rows given inline in the payload.
        case rows([OrderedJSON])
    }

    enum Content: Sendable {
        case text([UInt8])
        /// A path in the work directory.
        case file(String)
        /// A file stored in the cluster.
        case stored(TaskID)
    }

    struct SortKey: Sendable {
        var column: String
        var isDescending: Bool
    }

    var source: Source
    var typing: ColumnTyping
    /// The number of rows at the end of the input that are not data.
    var footerRows: Int
    var filters: [Filter]
    var groupBy: [String]
    var aggregates: [Aggregate]
    var sort: [SortKey]
    var limit: Int?
    var select: [String]

    /// The ID of the cluster file that the query reads. Nil if the input comes from elsewhere.
    var storedFile: TaskID? {
        switch source {
        case .csv(_, .stored(let id)), .json(.stored(let id), _, _): id
        case .csv, .json, .rows: nil
        }
    }

    /// The names of the input columns that the query uses. Nil if it uses all columns.
    var usedColumns: Set<String>? {
        guard !aggregates.isEmpty || !select.isEmpty else { return nil }
        let rest = aggregates.isEmpty ? sort.map(\.column) + select : groupBy + aggregates.compactMap(\.column)
        return Set(filters.map(\.column) + rest)
    }

    init(_ payload: OrderedJSON) throws(HandlerError) {
        let fields = try Fields(
            payload, at: "payload",
            known: ["input", "filter", "group_by", "aggregate", "sort", "limit", "select"])
        let clauses = HandlerLimits.dataClauses
        let input = try Fields(
            try fields.requireValue("input", fields.value("input")), at: "payload.input",
            known: Self.commonOptions + Self.csvOptions + ["encoding", "record_path"])
        source = try Self.parseSource(input)
        typing = try Self.parseColumnTypeOptions(input)
        footerRows = try input.integer("skip_footer", in: 0...HandlerLimits.skippedLines) ?? 0
        filters = []
        for (index, value) in try fields.array("filter", upTo: clauses).enumerated() {
            filters.append(try Filter(value, at: "payload.filter[\(index)]"))
        }
        groupBy = try fields.strings("group_by", upTo: clauses)
        aggregates = []
        for (index, value) in try fields.array("aggregate", upTo: clauses).enumerated() {
            aggregates.append(try Aggregate(value, at: "payload.aggregate[\(index)]"))
        }
        if !groupBy.isEmpty, aggregates.isEmpty {
            throw fields.fieldError(
                "aggregate", "is required with group_by; add at least one, such as {\"op\": \"count\"}")
        }
        try Column.validateColumnNames(groupBy + aggregates.map(\.name), errorLocation: "the result")
        sort = []
        for (index, value) in try fields.array("sort", upTo: clauses).enumerated() {
            let key = try Fields(value, at: "payload.sort[\(index)]", known: ["column", "descending"])
            sort.append(
                SortKey(
                    column: try key.requireValue("column", try key.string("column")),
                    isDescending: try key.boolean("descending") ?? false))
        }
        limit = try fields.integer("limit", in: 0...HandlerLimits.dataRows)
        select = try fields.strings("select", upTo: clauses)
        try Column.validateColumnNames(select, errorLocation: "payload.select")
    }

    private enum InputFormat: String, CaseIterable {
        case csv
        case json
    }

    private static func parseSource(_ fields: Fields) throws(HandlerError) -> Source {
        let format = try fields.enumValue("format", InputFormat.self)
        let given = ["text", "file", "file_id", "rows"].filter { fields.value($0) != nil }
        guard given.count == 1 else {
            throw .invalidPayload(
                "payload.input must have exactly one of text, file, file_id and rows, got \(given.count)")
        }
        if let rows = fields.value("rows") {
            guard format != .csv, case .array(let elements) = rows else {
                throw fields.fieldError("rows", "must be an array of objects and requires format \"json\"")
            }
            try rejectOptions(csvOptions, ifPresentIn: fields, validOnlyFor: "format \"csv\"")
            try rejectOptions(["encoding"], ifPresentIn: fields, validOnlyFor: "files")
            try rejectOptions(["record_path"], ifPresentIn: fields, validOnlyFor: "text, file and file_id")
            return .rows(elements)
        }
        let content: Content =
            if let text = try fields.string("text") {
                .text(Array(text.utf8))
            } else if let id = try fields.fileID() {
                .stored(id)
            } else {
                .file(try fields.requireValue("file", try fields.string("file")))
            }
        let encoding = try fields.enumValue("encoding", TextInput.Encoding.self)
        if case .text = content, encoding != nil { throw fields.fieldError("encoding", "applies only to files") }
        switch try fields.requireValue("format", format) {
        case .csv:
            try rejectOptions(["record_path"], ifPresentIn: fields, validOnlyFor: "format \"json\"")
            return .csv(try parseCSVFormat(fields, encoding), content)
        case .json:
            try rejectOptions(csvOptions, ifPresentIn: fields, validOnlyFor: "format \"csv\"")
            return .json(content, encoding, recordPath: try fields.string("record_path"))
        }
    }

    private static let commonOptions = [
        "format", "text", "file", "file_id", "rows", "types", "decimal", "dates", "first_year", "missing",
        "skip_footer",
    ]
    private static let csvOptions = ["delimiter", "header", "columns", "skip_lines", "fill"]

    private static func rejectOptions(
        _ options: [String], ifPresentIn fields: Fields, validOnlyFor useDescription: String
    ) throws(HandlerError) {
        for name in options where fields.value(name) != nil {
            throw fields.fieldError(name, "applies only to \(useDescription)")
        }
    }

    private static func parseCSVFormat(
        _ fields: Fields, _ encoding: TextInput.Encoding?
    ) throws(HandlerError) -> CSVTable.Format {
        var format = CSVTable.Format()
        if let delimiter = try fields.string("delimiter") {
            guard delimiter.utf8.count == 1, let byte = delimiter.utf8.first, byte < 0x80,
                !"\"\r\n\0".utf8.contains(byte)
            else {
                throw fields.fieldError(
                    "delimiter", "must be a single ASCII character other than a quote or a line break")
            }
            format.delimiter = byte
        }
        format.encoding = encoding
        format.skippedLines = try fields.integer("skip_lines", in: 0...HandlerLimits.skippedLines) ?? 0
        format.hasHeader = try fields.boolean("header") ?? true
        format.names = try fields.strings("columns", upTo: HandlerLimits.dataColumns)
        format.allowsShortRows = try fields.boolean("fill") ?? false
        return format
    }

    private static func parseColumnTypeOptions(_ fields: Fields) throws(HandlerError) -> ColumnTyping {
        var typing = ColumnTyping()
        if let sign = try fields.string("decimal") {
            guard let valueFormat = ValueFormat(rawValue: sign), valueFormat.family == .numbers else {
                throw fields.fieldError("decimal", "is \"\(sign.prefix(20))\", expected \".\" or \",\"")
            }
            typing.conventions.decimal = valueFormat
        }
        typing.conventions.dates = try fields.enumValue("dates", DateOrder.self)?.format
        typing.conventions.firstYear = try fields.integer("first_year", in: 1...9000)
        typing.missing = Set(try fields.strings("missing", upTo: HandlerLimits.dataClauses))
        if let value = fields.value("types") {
            guard case .object(let members) = value else {
                throw fields.fieldError("types", "is \(value.kind), expected an object such as {\"code\": \"text\"}")
            }
            let types = try Fields(value, at: "payload.input.types", known: members.map(\.name))
            for member in members { typing.types[member.name] = try types.enumValue(member.name, ColumnType.self) }
        }
        return typing
    }
}
