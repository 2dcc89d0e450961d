import ApusTaskExecution
import Testing

@testable import ApusTaskHandlers

/// Type inference for JSON input, wrapped JSON, footers and warnings.
@Suite struct DataInputTests {
    let work: Workspace
    static let sum = #""aggregate":[{"op":"sum","column":"a","as":"x"}]"#
    static let max = #""aggregate":[{"op":"max","column":"a","as":"x"}]"#
    static let count = #""group_by":["a"],"aggregate":[{"op":"count"}]"#

    init() throws { work = try Workspace() }

    private func payload(_ format: String, _ text: String, _ options: String, _ query: String) -> String {
        let input = #"{"format":"\#(format)","text":\#(quoted(text))\#(options.isEmpty ? "" : ",")\#(options)}"#
        return #"{"input":\#(input)\#(query.isEmpty ? "" : ",")\#(query)}"#
    }

    private func run(_ format: String, _ text: String, _ options: String = "", _ query: String) async throws -> (
        rows: String?, warnings: [String]
    ) {
        let result = try await work.run("data", payload(format, text, options, query))
        return (result["rows"]?.rendered, result["warnings"]?.elements.compactMap(\.text) ?? [])
    }

    /// Returns a JSON array whose column `a` has the given values.
    private func column(_ values: [String]) -> String {
        "[" + values.map { #"{"a":\#($0)}"# }.joined(separator: ",") + "]"
    }

    @Test(
        arguments: ColumnInferenceTests.orderedColumns + [
            ["9.50", "100.00"], ["31 Jan 2026", "2 Mar 2026"], ["-3", "9", "10"],
        ])
    func jsonStringsAreOrderedLikeCSVFields(cells: [String]) async throws {
        let sorted = try await run("json", column(cells.reversed().map(quoted)), "", #""sort":[{"column":"a"}]"#)
        #expect(sorted.rows == column(cells.map(quoted)))
    }

    @Test(arguments: [
        (#""9.50" "100.00""#, "", max, #"[{"x":"100.00"}]"#), (#""9.50" "100.00""#, "", sum, #"[{"x":109.5}]"#),
        (#""9.50" "100.00""#, "", #""filter":[{"column":"a","op":">","value":"50"}]"#, #"[{"a":"100.00"}]"#),
        (#""9.50" "100.00""#, "", #""filter":[{"column":"a","op":">","value":50}]"#, #"[{"a":"100.00"}]"#),
        (#""12345" "9""#, "", #""filter":[{"column":"a","op":"==","value":"9"}]"#, #"[{"a":"9"}]"#),
        (#"9.5 "100" null """#, "", sum, #"[{"x":109.5}]"#), (#"200 "100""#, "", max, #"[{"x":200}]"#),
        (#"2 """#, "", sum, #"[{"x":2}]"#),
        (#""2" "" "4""#, "", #""aggregate":[{"op":"mean","column":"a","as":"x"}]"#, #"[{"x":3.0}]"#),
        (#""" "2026-01-02""#, "", #""sort":[{"column":"a"}]"#, #"[{"a":"2026-01-02"},{"a":""}]"#),
        (#""1,5" 1.234 """#, #""types":{"a":"number"}"#, "", #"[{"a":1.5},{"a":1.234},{"a":null}]"#),
        (#"1.10 "9" true"#, #""types":{"a":"text"}"#, "", #"[{"a":"1.10"},{"a":"9"},{"a":"true"}]"#),
        (#""9" "10""#, #""types":{"a":"text"}"#, max, #"[{"x":"9"}]"#),
        (#""1/2/2026""#, #""types":{"a":"date"},"dates":"dmy""#, "", #"[{"a":"2026-02-01"}]"#),
        (#""9" "n/a" -999 10"#, #""missing":["n/a","-999"]"#, sum, #"[{"x":19}]"#),
        ("1 2 3", #""skip_footer":1"#, sum, #"[{"x":3}]"#),
    ])
    func jsonValuesAreTyped(values: String, options: String, query: String, rows: String) async throws {
        #expect(
            try await run("json", column(values.split(separator: " ").map(String.init)), options, query).rows == rows)
    }

    @Test(arguments: [
        (#"[{"a":"1/2/2026"},{"a":"3/4/2026"}]"#, "", #""dates": "dmy" or"#),
        (#"[{"a":9},{"a":"100"},{"a":"n/a"}]"#, "", #""missing": ["n/a"]"#),
        (#"[{"a":"1.234","b":"2,5"},{"a":"9","b":"1,5"}]"#, "", #""decimal""#),
        (#"[{"a":"x"}]"#, #""types":{"a":"number"}"#, #"row 1 has "x""#),
        (#"[{"a":1}]"#, #""types":{"b":"number"}"#, #"payload.input.types refers to unknown column "b""#),
        (#"{"data":[{"a":1}]}"#, "", #"set "record_path": "data""#),
        (#"{"n":1,"result":{"items":[{"a":1}]}}"#, #""record_path":"items""#, #"set "record_path": "result.items""#),
        (#"[{"a":9},{"a":"n/a"}]"#, "", #""missing": ["n/a"]"#), ("[\n{},\n]", "", ", line 3)"),
        (#"{"data":7}"#, #""record_path":"data""#, "points to a number, expected an array"),
    ])
    func ambiguousJSONIsRejectedWithTheFix(text: String, options: String, message: String) async throws {
        let error = try await work.failure("data", payload("json", text, options, Self.max))
        #expect(error.type == "invalid_payload" && error.message.contains(message), "\(error.message)")
    }

    @Test(arguments: [
        (#"{"data":[{"a":1},{"a":2}]}"#, "data"), (#"{"n":2,"result":{"items":[{"a":1},{"a":2}]}}"#, "result.items"),
        (#"{"odata.value":[{"a":1},{"a":2}]}"#, "odata.value"),
        (#"{"data":[{"a":1}]}"# + "\n" + #"{"data":[{"a":2}]}"#, "data"),
    ])
    func recordPathNamesTheArrayOfRows(text: String, path: String) async throws {
        #expect(try await run("json", text, #""record_path":"\#(path)""#, "").rows == #"[{"a":1},{"a":2}]"#)
    }

    @Test(arguments: [
        ("csv", "item,a\nx,1\ny,2\nTotal,3\n", 1), ("csv", "item;a\nx;1\ny;2\n\n GRAND TOTAL: ;3\n;\n", 1),
        ("csv", "item,a\nx,1\ny,2\n,3\n", 1), ("csv", "year,item,a\n1,x,1\n1,y,2\n1,Итого,3\n", 1),
        ("csv", "item,a\nx,1\ny,1\nz,1\nYhteensä,3\n", 1), ("csv", "item,a\nx,1\ny,2\nSumme,3\nMittel,1\n", 2),
        ("json", #"[{"item":"x","a":1},{"item":"y","a":2},{"item":"Total","a":3}]"#, 1),
    ])
    func aTotalRowCausesAWarningThatNamesTheFix(format: String, text: String, footer: Int) async throws {
        let warnings = try await run(format, text, "", Self.sum).warnings
        #expect(
            warnings.count == 1 && warnings.allSatisfy { $0.contains(#""skip_footer": \#(footer)"#) }, "\(warnings)")
        let fixed = try await run(format, text, #""skip_footer":\#(footer)"#, Self.sum)
        #expect(fixed.rows == #"[{"x":3}]"# && fixed.warnings == [])
    }

    @Test func aSubtotalCausesAWarningUnlessItIsFilteredOut() async throws {
        let text = "item,a\nx,1\nSubtotal,1\ny,2\nz,5\nw,7\n"
        #expect(try await run("csv", text, "", Self.sum).warnings.first?.contains("row 2 looks like a total") == true)
        let filter = #""filter":[{"column":"item","op":"!=","value":"Subtotal"}],"#
        #expect(try await run("csv", text, "", filter + Self.sum).warnings == [])
    }

    @Test(arguments: ["item,a\nx,1\ny,2\nz,3\n", "item,a\nx,1\nSummer,2\nTotal Energies,4\n"])
    func ordinaryRowsCauseNoWarning(text: String) async throws {
        #expect(try await work.run("data", payload("csv", text, "", Self.sum))["warnings"] == nil)
    }

    @Test func aFooterNeedNotFitTheTable() async throws {
        let text = "item,a\nx,1\ny,2\n\nSource: sales\nas of,n/a\n"
        #expect(try await work.failure("data", payload("csv", text, "", Self.sum)).message.contains("skip_footer"))
        #expect(try await run("csv", text, #""skip_footer":2"#, Self.sum).rows == #"[{"x":3}]"#)
        #expect(try await run("csv", text, #""skip_footer":9"#, "").rows == "[]")
    }

    @Test(arguments: [count, #""filter":[{"column":"a","op":"==","value":1.1}]"#])
    func mergedSpellingsCauseAWarning(query: String) async throws {
        let warnings = try await run("csv", "a\n1.10\n1.1\n1.100\n", "", query).warnings
        #expect(warnings.count == 1 && warnings.allSatisfy { $0.contains("1.10 and 1.1,") }, "\(warnings)")
        #expect(try await run("csv", "a\n1.10\n1.10\n1.2\n", "", query).warnings == [])
        #expect(try await run("csv", "a\n1.10\n1.1\n", #""types":{"a":"number"}"#, query).warnings == [])
    }
}
