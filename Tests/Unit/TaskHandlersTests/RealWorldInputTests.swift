import ApusTaskExecution
import Foundation
import Testing

@testable import ApusTaskHandlers

/// Tests files as people, Windows and spreadsheets save them. Each must give the same result as a clean file, or an
/// error that names the cause.
@Suite struct RealWorldInputTests {
    let work: Workspace
    static let expectedRows = #"[{"name":"Ann","age":30},{"name":"Zoë","age":40}]"#

    init() throws { work = try Workspace() }

    private func rows(_ bytes: some Sequence<UInt8>, _ options: String = "", _ clauses: String = "") async throws
        -> String
    {
        try work.write(bytes, to: "file")
        let input = #"{"format":"csv","file":"file"\#(options.isEmpty ? "" : ",")\#(options)}"#
        return try await work.run("data", #"{"input":\#(input)\#(clauses.isEmpty ? "" : ",")\#(clauses)}"#)["rows"]?
            .rendered
            ?? ""
    }

    @Test(arguments: [
        "name,age\nAnn,30\nZoë,40", "\u{FEFF}name,age\r\nAnn,30\r\nZoë,40\r\n", "name;age\nAnn;30\nZoë;40\n",
        "name\tage\nAnn\t30\nZoë\t40\n", "name|age\nAnn|30\nZoë|40\n", "sep=;\r\nname;age\r\nAnn;30\r\nZoë;40\r\n",
        "name,age,,\nAnn,30,,\nZoë,40,,\n", "name,age\nAnn,30,,\nZoë,40\n", "name,age\nAnn,30\n,\nZoë,40\n  \n,\n",
        " name , age\u{A0}\n Ann , 30\n Zoë,40 \n", "\"name\",\"age\"\rAnn,30\rZoë,40\r",
        "\n\nname,age\nAnn,30\nZoë,40\n",
    ])
    func csvVariantsParseToTheSameTable(text: String) async throws {
        #expect(try await rows(text.utf8) == Self.expectedRows)
    }

    @Test(arguments: [true, false], [true, false]) func utf16InputIsDecoded(hasByteOrderMark: Bool, isBigEndian: Bool)
        async throws
    {
        let units = ((hasByteOrderMark ? "\u{FEFF}" : "") + "name\tage\r\nAnn\t30\r\nZoë\t40\r\n").utf16
        let bytes = units.flatMap { unit in
            let pair = [UInt8(truncatingIfNeeded: unit), UInt8(unit >> 8)]
            return isBigEndian ? pair.reversed() : pair
        }
        #expect(try await rows(bytes) == Self.expectedRows)
    }

    /// The surrogate pair straddles the boundary between two input chunks.
    @Test func surrogatePairAcrossChunkBoundaryIsDecoded() async throws {
        let text = "a\n" + String(repeating: "x", count: HandlerLimits.inputChunkBytes / 2 - 3) + "😀\n"
        let bytes = text.utf16.flatMap { [UInt8(truncatingIfNeeded: $0), UInt8($0 >> 8)] }
        #expect(try await rows(bytes).hasSuffix("x😀\"}]"))
    }

    @Test func windows1252IsDecodedWhenSpecified() async throws {
        let bytes = Array("name,age\nAnn,30\nZo".utf8) + [0xEB] + Array(",40\n".utf8)
        #expect(try await rows(bytes, #""encoding":"windows-1252""#) == Self.expectedRows)
        let error = await #expect(throws: HandlerError.self) { try await rows(bytes) }
        #expect(error?.message.contains("line 3 is not valid UTF-8") == true)
        #expect(error?.message.contains("windows-1252") == true)
    }

    @Test(arguments: [
        ("amount;on\n1.200,50;13.02.2024\n-3,5;01.03.2024\n", #""decimal":",","dates":"dmy""#),
        ("amount,on\n\"1,200.50\",2/13/2024\n-3.5,3/1/2024\n", #""dates":"mdy""#),
        ("amount,on\n1'200.50,2024-02-13\n\u{2212}3.5,2024/3/1\n", #""decimal":".""#),
    ])
    func declaredNumberAndDateFormatsAreParsed(text: String, options: String) async throws {
        let types = #","types":{"amount":"number","on":"date"}"#
        let aggregate =
            #""aggregate":[{"op":"sum","column":"amount"},{"op":"min","column":"on"},{"op":"max","column":"on"}]"#
        #expect(
            try await rows(text.utf8, options + types, aggregate)
                == #"[{"sum_amount":1197.0,"min_on":"2024-02-13","max_on":"2024-03-01"}]"#)
    }

    @Test func columnCanBeDeclaredAsText() async throws {
        let query = #""group_by":["version"],"aggregate":[{"op":"count"}]"#
        let text = "version\n1.1\n1.10\n".utf8
        #expect(try await rows(text, "", query) == #"[{"version":1.1,"count":2}]"#)
        #expect(
            try await rows(text, #""types":{"version":"text"}"#, query)
                == #"[{"version":"1.1","count":1},{"version":"1.10","count":1}]"#)
    }

    @Test(arguments: [
        ("Sales 2024\nname,age\nAnn,30\n", "skip_lines"), ("Sales 2024,,\nname,age,town\nAnn,30,Ulm\n", "skip_lines"),
        ("day,visitors\nMon,9\nTue,120\nWed,n/a\n", "\"n/a\" in row 3"), ("name,age\nAnn\n", "line 2 has 1 field,"),
        ("a,b\n1\u{0},2\n", "a NUL character"),
    ])
    func errorsNameTheCause(text: String, cause: String) async throws {
        let column = text.contains("visitors") ? "visitors" : "age"
        let clauses = #""aggregate":[{"op":"sum","column":"\#(column)"}]"#
        let error = await #expect(throws: HandlerError.self) { try await rows(text.utf8, "", clauses) }
        #expect(error?.message.contains(cause) == true, "\(error?.message ?? "")")
    }

    @Test func titleLinesCanBeSkipped() async throws {
        #expect(
            try await rows("Sales 2024\nfor all\nname,age\nAnn,30\nZoë,40\n".utf8, #""skip_lines":2"#)
                == Self.expectedRows)
    }

    @Test func numbersKeepTheirOriginalDigits() async throws {
        let text = "parcel,price\n89410012345678901234,1.10\n89410012345678901235,2\n89410012345678901234,3\n"
        #expect(
            try await rows(text.utf8, "", #""group_by":["parcel"],"aggregate":[{"op":"max","column":"price"}]"#)
                == #"[{"parcel":89410012345678901234,"max_price":3},{"parcel":89410012345678901235,"max_price":2}]"#)
        #expect(try await rows(text.utf8, "", #""limit":1,"select":["price"]"#) == #"[{"price":1.10}]"#)
    }

    @Test func canonicallyEquivalentStringsAreEqual() async throws {
        #expect(
            try await rows("name\nZoe\u{308}\n".utf8, "", #""filter":[{"column":"name","op":"==","value":"Zoë"}]"#)
                == "[{\"name\":\"Zoe\u{308}\"}]")
    }

    @Test func jsonArraysAndJSONLinesAreReadAsRows() async throws {
        for text in ["\u{FEFF}[{\"a\":1},{\"a\":2}]", "{\"a\":1}\n{\"a\":2}\n"] {
            try work.write(text.utf8, to: "rows")
            let result = try await work.run("data", #"{"input":{"format":"json","file":"rows"}}"#)
            #expect(result["rows"]?.rendered == #"[{"a":1},{"a":2}]"#)
        }
    }

    @Test func recipientListInOneStringIsSplit() async throws {
        func toHeader(_ text: String) async throws -> String {
            let path = try await work.run("email", "{\"to\":\(quoted(text))}")["path"]?.text ?? ""
            let message = String(decoding: try work.contents(of: path), as: UTF8.self)
            return message.split(separator: "\r\n").first { $0.hasPrefix("To:") }.map(String.init) ?? ""
        }
        #expect(
            try await toHeader("Ann <ann@example.com>, Bob <bob@example.com>")
                == "To: Ann <ann@example.com>, Bob <bob@example.com>")
        #expect(try await toHeader("a@b.example; c@d.example;") == "To: a@b.example, c@d.example")
        #expect(try await toHeader("Doe, Ann <ann@example.com>") == "To: \"Doe, Ann\" <ann@example.com>")
    }

    @Test func longHeaderWordIsNotFolded() async throws {
        let id = "<" + String(repeating: "A1", count: 50) + "@example.com>"
        let path = try await work.run("email", "{\"to\":\"a@b\",\"headers\":{\"References\":\"\(id)\"}}")["path"]?.text
        #expect(
            String(decoding: try work.contents(of: try #require(path)), as: UTF8.self).contains("References: \(id)\r\n")
        )
    }
}
