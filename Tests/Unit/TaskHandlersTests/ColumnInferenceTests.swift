import ApusTaskExecution
import Testing

@testable import ApusTaskHandlers

/// Tests that columns in common business and statistical formats are sorted and summed by value, or that the error
/// explains which option to set.
@Suite(.serialized) struct ColumnInferenceTests {
    let work: Workspace

    init() throws { work = try Workspace() }

    private func runQuery(_ cells: [String], _ options: String = "", _ clauses: String) async throws -> OrderedJSON {
        let text = "a\tb\n" + cells.map { "\($0)\tx\n" }.joined()
        let input = #"{"format":"csv","text":\#(quoted(text))\#(options.isEmpty ? "" : ",")\#(options)}"#
        return try await work.run("data", #"{"input":\#(input),\#(clauses)}"#)
    }

    /// Each list is in ascending order by value, which generally differs from its lexicographic order.
    static let orderedColumns: [[String]] = [
        ["9:05", "10:15", "13:40"], ["9:05 AM", "10:15 AM", "12:30 PM", "1:40 PM"],
        ["0:58:30", "9:01:00", "27:30:00", "100:00:00"], ["58:30.5", "1:02:30.1"],
        ["9h05", "14h30"], ["5%", "12%", "100%"], ["0,5 ‰", "12 ‰"], ["$5.00", "$100.00"],
        ["($1,200.00)", "$5.00", "$12.50"], ["9,50 €", "1.200,00 €"], ["€ 9", "€ 80", "€ 100"],
        ["12.50-", "3.00-", "9.00", "10.00"], ["950.00", "1,200.00", "80,000.00"], ["9,5", "10,5"],
        ["1'200.50", "20'000.00"], ["9 000", "80 000", "1 200 000"], ["₹9,00,000.00", "₹12,34,567.00"],
        ["$950", "1,250", "9,000,000"], ["9,-", "12,50"], ["2024/1/9", "2024/1/10"], ["14-Mar-14", "2-Apr-14"],
        ["28.1.98", "31.01.26", "01.02.26"], ["13.02.2024", "01.03.2024"], ["3/1/2024", "2/13/2025"],
        ["March 14, 2014", "April 2, 2014"], ["3. März 2024", "1. Mai 2024"], ["Jan-24", "Feb-24", "Dec-24"],
        ["2024 JAN", "2024 FEB"], ["Q4 2023", "Q1 2024"], ["12/2023", "01/2024"],
        ["2024-1", "2024-10", "2024-11"], ["9 km", "12 km"], ["2nd", "93rd", "100th", "101st"], ["1,5E+01", "1,5E+02"],
        ["2024-03-31T01:30:00+02:00", "2024-03-31T00:30:00+00:00"], ["1/2/2024 9:00:00 AM", "1/13/2024 8:00:00 AM"],
        ["Fri, 2 Feb 2024", "Mon, 5 Feb 2024", "Thu, 14 Mar 2024"], ["2024-03-31 9:00", "2024-03-31 10:00"],
    ]

    @Test(arguments: orderedColumns) func columnsAreOrderedByValue(cells: [String]) async throws {
        let extremes = try await runQuery(
            cells.reversed(), "",
            #""aggregate":[{"op":"min","column":"a","as":"s"},{"op":"max","column":"a","as":"l"}],"sort":[{"column":"l"}]"#
        )
        #expect(extremes["rows"]?.elements.first?["s"]?.text == cells.first)
        #expect(extremes["rows"]?.elements.first?["l"]?.text == cells.last)
        let sorted = try await runQuery(cells.reversed(), "", #""sort":[{"column":"a"}]"#)
        #expect(sorted["rows"]?.elements.map { $0["a"]?.text } == cells)
        let above = try await runQuery(cells, "", #""filter":[{"column":"a","op":">","value":\#(quoted(cells[0]))}]"#)
        #expect(above["rows"]?.elements.map { $0["a"]?.text } == Array(cells.dropFirst()))
    }

    @Test func numberFollowedByWordsIsNotSummable() async throws {
        await #expect(throws: HandlerError.self) {
            try await runQuery(["12 Market Street"], "", #""aggregate":[{"op":"sum","column":"a","as":"s"}]"#)
        }
    }

    /// An aggregate is sorted using the format of its source column.
    @Test func aggregatesAreOrderedLikeTheirSourceColumn() async throws {
        let text = "k;v\nx;9,50 €\nx;8,00 €\ny;1.200,00 €\nz;80,00 €\n"
        let payload =
            #"{"input":{"format":"csv","text":\#(quoted(text))},"group_by":["k"],"aggregate":[{"op":"max","column":"v","as":"m"}],"sort":[{"column":"m","descending":true}],"select":["m"]}"#
        #expect(
            try await work.run("data", payload)["rows"]?.rendered
                == #"[{"m":"1.200,00 €"},{"m":"80,00 €"},{"m":"9,50 €"}]"#)
    }

    @Test(arguments: [
        (["$1,200.50", "($200.50)", "5"], "1005.0"), (["5%", "12 %"], "17"), (["1.234.567", "3"], "1234570"),
        (["1 200,50", "3,5"], "1204.0"), (["12,34,567", "3"], "1234570"),
        (["1,5", "2,5", "-1"], "3.0"),
    ])
    func formattedNumbersAreSummed(cells: [String], sum: String) async throws {
        let result = try await runQuery(cells, "", #""aggregate":[{"op":"sum","column":"a","as":"s"}]"#)
        #expect(result["rows"]?.rendered == "[{\"s\":\(sum)}]")
    }

    /// Times are summed in seconds, provided that their unit is unambiguous or declared.
    @Test func timesAreSummedInSeconds() async throws {
        let sum = #""aggregate":[{"op":"sum","column":"a","as":"s"}]"#
        #expect(try await runQuery(["0:58:30", "27:01:00"], "", sum)["rows"]?.rendered == #"[{"s":100770}]"#)
        let error = await #expect(throws: HandlerError.self) { try await runQuery(["1:30", "2:15"], "", sum) }
        #expect(error?.message.contains(#""types": {"a": "time"}"#) == true, "\(error?.message ?? "")")
        #expect(
            try await runQuery(["1:30", "2:15"], #""types":{"a":"time"}"#, sum)["rows"]?.rendered == #"[{"s":13500}]"#)
    }

    @Test func filterAcceptsANumberOrAString() async throws {
        for value in ["100", "\"100\"", "\"$100.00\""] {
            let result = try await runQuery(
                ["$5.00", "$1,200.00"], "", #""filter":[{"column":"a","op":">=","value":\#(value)}],"select":["a"]"#)
            #expect(result["rows"]?.rendered == #"[{"a":"$1,200.00"}]"#)
        }
        // A prefix of a time or date is a valid comparison value.
        let evening = try await runQuery(
            ["09:05", "18:30"], "", #""filter":[{"column":"a","op":">=","value":"18"}],"select":["a"]"#)
        #expect(evening["rows"]?.rendered == #"[{"a":"18:30"}]"#)
        let months = try await runQuery(
            ["2024-01-31", "2024-02-01"], "", #""filter":[{"column":"a","op":">=","value":"2024-02"}],"select":["a"]"#)
        #expect(months["rows"]?.rendered == #"[{"a":"2024-02-01"}]"#)
    }

    static let maxQuery = #""aggregate":[{"op":"max","column":"a"}]"#

    /// Ambiguous or unparsable columns, each with the cell and the fix that the error must name, and the maximum after
    /// the fix.
    static let ambiguousColumns: [(cells: [String], cell: String, cure: String, largest: String)] = [
        (["1,234", "950"], "1,234", #""decimal":".""#, "1,234"), (["1,234", "950"], "1,234", #""decimal":",""#, "950"),
        (["1/2/2024", "3/1/2024"], "1/2/2024", #""dates":"dmy""#, "1/2/2024"),
        (["1/2/2024", "3/1/2024"], "1/2/2024", #""dates":"mdy""#, "3/1/2024"),
        (["31.01.26", "01.02.26"], "31.01.26", #""dates":"dmy""#, "01.02.26"),
        (["24/01/31", "24/02/15"], "24/01/31", #""dates":"ymd""#, "24/02/15"),
        (["9", "120", "n/a"], "n/a", #""missing":["n/a"]"#, "120"),
        (["9,5", "..", "..", "10,5"], "..", #""missing":[".."]"#, "10,5"),
        (["1:30", "1:02:30"], "1:02:30", #""types":{"a":"time"}"#, "1:30"),
        (["Sep-63", "Feb-10"], "Sep-63", #""first_year":1930"#, "Feb-10"),
        (["5%", "0.5", "100%"], "0.5", #""types":{"a":"text"}"#, "5%"),
        (["$9", "€10"], "€10", #""types":{"a":"text"}"#, "€10"),
        (["1,200*", "900", "800"], "1,200*", #""types":{"a":"text"}"#, "900"),
    ]

    @Test(arguments: ambiguousColumns.indices) func ambiguousColumnIsRejectedWithTheFix(number: Int) async throws {
        let (cells, cell, fix, largest) = Self.ambiguousColumns[number]
        for clauses in [Self.maxQuery, #""sort":[{"column":"a"}]"#, #""filter":[{"column":"a","op":">","value":"1"}]"#]
        {
            let error = await #expect(throws: HandlerError.self) { try await runQuery(cells, "", clauses) }
            let message = error?.message ?? ""
            #expect(
                message.contains("\"a\"") && message.contains(quoted(cell))
                    && message.replacing(" ", with: "").contains(fix), "\(message)")
        }
        let rows = try await runQuery(cells, fix, Self.maxQuery)["rows"]?.elements
        let value = try #require(rows?.first?["max_a"])
        #expect(value.text ?? value.rendered == largest)
    }

    /// The error lists all mismatched cells at once, up to a limit.
    @Test func mismatchedCellsAreNamed() async throws {
        let cells = ["1", "n/a", "2", "..", "n/a", "3", "4"] + (1...9).map { "\($0)" }
        let error = await #expect(throws: HandlerError.self) { try await runQuery(cells, "", Self.maxQuery) }
        #expect(error?.message.contains(#""missing": ["n/a", ".."]"#) == true, "\(error?.message ?? "")")
        let many = (0..<20).map { "\($0)" } + (1...HandlerLimits.exampleCells + 1).map { "x\($0)" }
        let other = await #expect(throws: HandlerError.self) { try await runQuery(many, "", Self.maxQuery) }
        #expect(other?.message.contains("\"x\(HandlerLimits.exampleCells)\"]") == true, "\(other?.message ?? "")")
    }

    /// A point is read as a decimal point, unless decimal commas in other columns suggest that it is a thousands
    /// separator.
    @Test func decimalPointIsAmbiguousNextToDecimalCommas() async throws {
        func sum(_ text: String, _ options: String = "") async throws -> String? {
            try await work.run(
                "data",
                #"{"input":{"format":"csv","text":\#(quoted(text))\#(options)},"aggregate":[{"op":"sum","column":"a","as":"s"}]}"#
            )["rows"]?.rendered
        }
        #expect(try await sum("a;b\n1.250;7\n1.125;8\n") == #"[{"s":2.375}]"#)
        let text = "a;b\n1.250;7,5\n1.125;8,5\n"
        let error = await #expect(throws: HandlerError.self) { try await sum(text) }
        #expect(error?.message.contains("\"1.250\" in row 1") == true)
        #expect(try await sum(text, #","decimal":".""#) == #"[{"s":2.375}]"#)
        #expect(try await sum(text, #","decimal":",","types":{"a":"number"}"#) == #"[{"s":2375.0}]"#)
    }

    /// Codes are ordered lexicographically.
    @Test(arguments: [
        ["01234", "10115", "98765"], ["007", "08", "0009"], ["A10", "A9"], ["10.0.0.1", "192.168.100.200"],
        ["2009/10", "2012/13"], ["10-19", "5-9"], ["v1.10", "v1.9"], ["12 Main St", "9 Oak Ave"],
    ])
    func codesAreSortedAsText(cells: [String]) async throws {
        let sorted = try await runQuery(cells.reversed(), "", #""sort":[{"column":"a"}]"#)
        #expect(sorted["rows"]?.elements.map { $0["a"]?.text } == cells.sorted())
    }
}
