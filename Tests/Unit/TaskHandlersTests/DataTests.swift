import ApusPrimitives
import ApusTaskExecution
import Foundation
import Testing

@testable import ApusTaskHandlers

@Suite struct DataTests {
    let work: Workspace
    static let csv = "kind,size,note\\nb,2,x\\na,1.5,\\nb,4,\\\"q,\\n\\\"\\n,8,z\\n"

    init() throws { work = try Workspace() }

    private func query(_ clauses: String, csv: String = Self.csv) -> String {
        "{\"input\":{\"format\":\"csv\",\"text\":\"\(csv)\"}\(clauses.isEmpty ? "" : ",")\(clauses)}"
    }

    /// JSON allows an exponent with any number of digits.
    @Test(arguments: ["0.0e-9223372036854775808", "0.0e9223372036854775807", "0.0e-99999999999999999999"])
    func anyExponentIsAccepted(number: String) async throws {
        let filter = #""filter":[{"column":"a","op":"==","value":0}]"#
        let groups = #""group_by":["a"],"aggregate":[{"op":"max","column":"a"}]"#
        let rows = #"{"input":{"rows":[{"a":\#(number)},{"a":0}]},"#
        func count(_ payload: String) async throws -> Int {
            try #require(try await work.run("data", payload)["rows"]).elements.count
        }
        #expect(try await count(rows + filter + "}") == 2)
        #expect(try await count(rows + #""sort":[{"column":"a"}]}"#) == 2)
        #expect(try await count(rows + groups + "}") == 1)
        #expect(try await count(query(filter, csv: "a\\n\(number)\\n0\\n")) == 2)
    }

    @Test(arguments: [
        ("", "[[\"b\",2,\"x\"],[\"a\",1.5,null],[\"b\",4,\"q,\\n\"],[null,8,\"z\"]]"),
        ("\"filter\":[{\"column\":\"size\",\"op\":\">\",\"value\":1.5}],\"select\":[\"size\"]", "[[2],[4],[8]]"),
        ("\"filter\":[{\"column\":\"size\",\"op\":\"<=\",\"value\":2}],\"select\":[\"size\"]", "[[2],[1.5]]"),
        ("\"filter\":[{\"column\":\"kind\",\"op\":\"!=\",\"value\":\"b\"}],\"select\":[\"size\"]", "[[1.5],[8]]"),
        ("\"filter\":[{\"column\":\"kind\",\"op\":\"==\",\"value\":null}],\"select\":[\"size\"]", "[[8]]"),
        ("\"filter\":[{\"column\":\"note\",\"op\":\"contains\",\"value\":\",\"}],\"select\":[\"size\"]", "[[4]]"),
        ("\"filter\":[{\"column\":\"size\",\"op\":\"in\",\"value\":[4,8]}],\"select\":[\"kind\"]", "[[\"b\"],[null]]"),
        ("\"filter\":[{\"column\":\"kind\",\"op\":\"<\",\"value\":\"b\"}],\"select\":[\"kind\"]", "[[\"a\"]]"),
        (
            #""sort":[{"column":"kind","descending":true},{"column":"size","descending":true}],"select":["size"]"#,
            "[[4],[2],[1.5],[8]]"
        ),
        (
            "\"sort\":[{\"column\":\"kind\"}],\"limit\":3,\"select\":[\"size\",\"kind\"]",
            "[[1.5,\"a\"],[2,\"b\"],[4,\"b\"]]"
        ),
        ("\"limit\":0", "[]"),
        (
            "\"group_by\":[\"kind\"],\"aggregate\":[{\"op\":\"count\"},{\"op\":\"sum\",\"column\":\"size\"}]",
            "[[\"b\",2,6.0],[\"a\",1,1.5],[null,1,8.0]]"
        ),
        (
            #""aggregate":[{"op":"count","column":"note"},{"op":"max","column":"note"},{"op":"min","column":"size"}]"#,
            "[[3,\"z\",1.5]]"
        ),
        (
            #""filter":[{"column":"size","op":">","value":9}],"#
                + #""aggregate":[{"op":"count"},{"op":"sum","column":"size"},"#
                + #"{"op":"mean","column":"size"},{"op":"median","column":"size"},{"op":"std","column":"size"}]"#,
            "[[0,0.0,null,null,null]]"
        ),
        (
            #""aggregate":[{"op":"var","column":"size","ddof":1,"as":"v"}],"#
                + #""filter":[{"column":"size","op":"<=","value":2}]"#,
            "[[0.125]]"
        ),
    ])
    func queriesReturnTheExpectedRows(clauses: String, rows: String) async throws {
        let result = try await work.run("data", query(clauses))
        let columns = try #require(result["columns"]).elements
        let values = try #require(result["rows"]).elements.map { row in
            OrderedJSON.array(columns.map { row[$0.text ?? ""] ?? .string("missing") })
        }
        #expect(OrderedJSON.array(values).rendered == rows)
        #expect(result["input_rows"]?.count == 4)
    }

    private func table(_ csv: [UInt8], _ format: CSVTable.Format = .init()) throws -> (
        columns: [Column], rows: [[Cell]]
    ) {
        let flag = CancellationFlag()
        let table = try CSVTable(.bytes(csv), format, wantedColumns: nil, at: "the CSV", flag)
        var rows: [[Cell]] = []
        try table.forEachRow(columnIndices: Array(table.columns.indices), cancellation: flag) { row in
            rows.append(row)
            return true
        }
        #expect(table.rowCount == rows.count)
        return (table.columns, rows)
    }

    @Test(arguments: [
        ("1,2\\n", "integer", "1"), ("-7\\n", "integer", "-7"), ("007\\n", "text", "\"007\""),
        ("1\\n2.5\\n", "number", "1"),
        ("1\\n\\nx\\n", "text", "\"1\""), ("nan\\n", "text", "\"nan\""), ("1e3\\n", "number", "1e3"),
        (" 4 \\n", "integer", "4"), ("80.50\\n", "number", "80.50"), ("1e999\\n", "text", "\"1e999\""),
        ("9223372036854775808\\n", "integer", "9223372036854775808"), ("1.\\n", "text", "\"1.\""),
        ("\\\"5\\\"\\n", "integer", "5"),
    ])
    func fieldTypesAreInferred(csv: String, kind: String, first: String) throws {
        let text = try JSONParser.parse(Array("\"\(csv)\"".utf8)).text ?? ""
        let table = try table(Array(text.utf8), .init(delimiter: UInt8(ascii: ","), hasHeader: false))
        #expect(table.columns[0].kind.rawValue == kind)
        #expect(table.rows[0][0].json.rendered == first)
    }

    @Test(arguments: [
        ("{\"input\":{\"format\":\"csv\",\"text\":\"a,b\\n1\\n\"}}", "the record on line 2 has 1 field, expected 2"),
        (
            "{\"input\":{\"format\":\"csv\",\"text\":\"a\\n\\\"x\\ny\\\"\\n\\\"b\"}}",
            "line 4 has an unclosed quote"
        ),
        (
            "{\"input\":{\"format\":\"csv\",\"text\":\"a\\n\\\"x\\\"y\\n\"}}",
            "line 2 has characters after a closing quote"
        ),
        ("{\"input\":{\"format\":\"csv\",\"text\":\"a,a\\n\"}}", "duplicate column \"a\""),
        ("{\"input\":{\"format\":\"csv\",\"text\":\"\"}}", "no header and no rows"),
        (
            "{\"input\":{\"format\":\"csv\",\"text\":\"a\\n2\\n10\\n1e999\\n\"},\"sort\":[{\"column\":\"a\"}]}",
            "\"1e999\" in row 3 is too large or not formatted like the other numbers"
        ),
        ("{\"input\":{\"format\":\"csv\"}}", "exactly one of text, file, file_id and rows"),
        ("{\"input\":{\"text\":\"a\"}}", "payload.input.format is required"),
        ("{\"input\":{\"format\":\"csv\",\"text\":\"a\",\"delimiter\":\"ab\"}}", "a single ASCII character"),
        ("{\"input\":{\"format\":\"json\",\"text\":\"7\"}}", "row 1 is a number"),
        ("{\"input\":{\"rows\":[{\"a\":1},2]}}", "row 2 is a number"),
        ("{\"input\":{\"rows\":[{\"a\":[1]}]}}", "row 1, column \"a\" is an array"),
        ("{\"input\":{\"rows\":[{\"a\":1}],\"header\":true}}", "applies only to format \"csv\""),
        ("{\"input\":{\"rows\":[{\"size\":1}]},\"select\":[\"sise\"]}", "did you mean \"size\""),
        (
            "{\"input\":{\"rows\":[{\"a\":1}]},\"filter\":[{\"column\":\"a\",\"op\":\"=\",\"value\":1}]}",
            "payload.filter[0].op is \"=\""
        ),
        (
            "{\"input\":{\"rows\":[{\"a\":1}]},\"filter\":[{\"column\":\"a\",\"op\":\"==\"}]}",
            "payload.filter[0].value is required"
        ),
        (
            "{\"input\":{\"rows\":[{\"a\":1}]},\"filter\":[{\"column\":\"a\",\"op\":\"==\",\"value\":\"1\"}]}",
            "contains integer values"
        ),
        (
            "{\"input\":{\"rows\":[{\"a\":1}]},\"filter\":[{\"column\":\"a\",\"op\":\"in\",\"value\":1}]}",
            "expected an array"
        ),
        (
            "{\"input\":{\"rows\":[{\"a\":1},{\"a\":\"x\"}]},\"aggregate\":[{\"op\":\"sum\",\"column\":\"a\"}]}",
            "such as \"x\" in row 2"
        ),
        ("{\"input\":{\"rows\":[]},\"aggregate\":[{\"op\":\"sum\"}]}", "payload.aggregate[0].column is required"),
        (
            "{\"input\":{\"rows\":[]},\"aggregate\":[{\"op\":\"count\"},{\"op\":\"count\"}]}",
            "duplicate column \"count\""
        ),
        ("{\"input\":{\"rows\":[]},\"group_by\":[\"a\"]}", "payload.aggregate is required"),
        (
            "{\"input\":{\"rows\":[]},\"aggregate\":[{\"op\":\"mean\",\"column\":\"a\",\"ddof\":1}]}",
            "only to \"std\" and \"var\""
        ),
        ("{\"input\":{\"rows\":[]},\"agregate\":[]}", "did you mean \"aggregate\""),
        ("{\"input\":{\"format\":\"csv\",\"file\":\"/etc/passwd\"}}", "the path is absolute"),
    ])
    func invalidQueriesAreRejectedWithTheirLocation(payload: String, message: String) async throws {
        let error = try await work.failure("data", payload)
        #expect(error.type == "invalid_payload")
        #expect(error.message.contains(message), "\(error.message)")
    }

    @Test func columnsReplaceAHeaderOfAnotherWidth() async throws {
        let payload = """
            {"input": {"format": "csv", "text": "\u{FEFF}150,4,x\\r\\n1 ,a\\r\\n2,b", "columns": ["n", "t"]}}
            """
        let result = try await work.run("data", payload)
        #expect(result["rows"]?.rendered == "[{\"n\":1,\"t\":\"a\"},{\"n\":2,\"t\":\"b\"}]")
    }

    @Test func fileInTheWorkDirectoryIsRead() async throws {
        try work.write("[{\"a\":1},{\"b\":true},{\"a\":2.5}]".utf8, to: "rows.json")
        let result = try await work.run("data", "{\"input\":{\"format\":\"json\",\"file\":\"rows.json\"}}")
        #expect(
            result["rows"]?.rendered == "[{\"a\":1,\"b\":null},{\"a\":null,\"b\":true},{\"a\":2.5,\"b\":null}]")
    }

    @Test func integerSumsAreExactAndInfiniteSumsFail() async throws {
        func sum(_ values: String) async throws -> OrderedJSON? {
            let payload =
                #"{"input":{"format":"csv","text":"a\n\#(values)"},"#
                + #""aggregate":[{"op":"sum","column":"a","as":"s"}]}"#
            return try await work.run("data", payload)["rows"]?.elements.first?["s"]
        }
        #expect(try await sum("9007199254740993\\n-1\\n1\\n") == .integer(9_007_199_254_740_993))
        #expect(try await sum("9223372036854775807\\n1\\n") == .numeral("9223372036854775808"))
        let payload =
            "{\"input\":{\"rows\":[{\"a\":1e308},{\"a\":1e308}]},\"aggregate\":[{\"op\":\"sum\",\"column\":\"a\"}]}"
        #expect(try await work.failure("data", payload).type == "not_finite")
    }

    @Test func aggregatesAvoidCatastrophicCancellation() {
        func aggregate(_ start: Accumulator, _ values: [Double], ddof: Int = 0) -> Cell {
            var accumulator = start
            for value in values { accumulator.add(.number(value)) }
            return accumulator.resultCell(deltaDegreesOfFreedom: ddof)
        }
        #expect(aggregate(.sum(CompensatedSum()), [1, 1e100, 1, -1e100]) == .number(2))
        #expect(aggregate(.sum(CompensatedSum()), Array(repeating: 0.1, count: 10)) == .number(1))
        #expect(aggregate(.variance(Moments()), [1e9 + 4, 1e9 + 7, 1e9 + 13, 1e9 + 16], ddof: 1) == .number(30))
        // Deviations are measured from the first value, which may be an outlier.
        #expect(aggregate(.variance(Moments()), [1e9] + Array(repeating: 0, count: 99_999)) == .number(9999.9 * 1e9))
    }

    @Test func limitsAreEnforced() async throws {
        let wide = (0..<HandlerLimits.dataColumns).map { "c\($0)" }.joined(separator: ",")
        _ = try await work.run("data", query("", csv: wide))
        #expect(try await work.failure("data", query("", csv: wide + ",x")).type == "invalid_payload")

        let clause = "{\"column\":\"kind\"}"
        func sort(_ count: Int) -> String {
            query("\"sort\":[\(Array(repeating: clause, count: count).joined(separator: ","))]")
        }
        _ = try await work.run("data", sort(HandlerLimits.dataClauses))
        #expect(try await work.failure("data", sort(HandlerLimits.dataClauses + 1)).type == "invalid_payload")

        try work.write([UInt8](repeating: 0x61, count: HandlerLimits.inputFileBytes + 1), to: "large")
        let file = "{\"input\":{\"format\":\"json\",\"file\":\"large\"}}"
        #expect(try await work.failure("data", file).type == "too_large")
    }

    /// A sort with a limit retains only the first rows and periodically discards the others.
    @Test func sortWithLimitFindsTheFirstRowsOfALargeInput() async throws {
        let count = HandlerLimits.dataRows / 10 + 5000
        let csv = "a,b\\n" + (0..<count).map { "\($0 * 7919 % count),\($0)" }.joined(separator: "\\n")
        let result = try await work.run(
            "data", query("\"limit\":3,\"sort\":[{\"column\":\"a\"}],\"select\":[\"a\"]", csv: csv))
        #expect(result["rows"]?.rendered == "[{\"a\":0},{\"a\":1},{\"a\":2}]")
        #expect(result["input_rows"]?.count == count)
    }

    @Test func aCancelledQueryStops() throws {
        let query = try DataQuery(try JSONParser.parse(Array(query("").utf8)))
        let flag = CancellationFlag()
        let pipeline = DataPipeline(query: query, workDirectory: WorkDirectory(work.path), flag: flag)
        #expect(!(try pipeline.run()).isEmpty)
        flag.cancel()
        #expect(throws: CancellationError.self) { try pipeline.run() }
    }
}
