import ApusTaskExecution
import Testing

@testable import ApusTaskHandlers

@Suite struct JSONParserTests {
    private static let unrepresentableJSON = Array(#"{"url":"u","json":{"a":1,"a":2,"b":[1e400]}}"#.utf8)

    /// A payload that the API has accepted must be forwardable, even if `OrderedJSON` cannot represent it.
    @Test func passthroughFieldAllowsDuplicateKeysAndHugeNumbers() throws {
        #expect(throws: HandlerError.self) { try JSONParser.parse(Self.unrepresentableJSON) }
        _ = try JSONParser.parse(Self.unrepresentableJSON, verbatimMember: "json")
        let members = try JSONParser.rawMembers(of: Self.unrepresentableJSON)
        #expect(members["json"].map { String(decoding: $0, as: UTF8.self) } == #"{"a":1,"a":2,"b":[1e400]}"#)
    }

    @Test func passthroughFieldMustStillBeValidJSON() {
        for text in [#"{"json":{"a":01}}"#, #"{"json":[1,]}"#, #"{"json":1,"json":2}"#, #"{"url":1e400,"json":1}"#] {
            #expect(throws: HandlerError.self) { try JSONParser.parse(Array(text.utf8), verbatimMember: "json") }
        }
    }

    @Test(
        arguments: [
            (" ", "unexpected end of input; expected a value", 1), ("[", "unterminated array", 1),
            ("[1,", "unexpected end of input; expected a value", 3),
            ("{", "unterminated object", 1), ("{a", "expected a field name in double quotes", 1),
            (#"{"a":1,}"#, "trailing comma", 7), ("[1,]", "trailing comma", 3), ("nul", "expected a JSON value", 0),
            ("[1", "unterminated array", 2), ("[1 2", #"expected "," or "]""#, 3),
            ("[{},01]", "leading zero in a number", 5), (#"{"a":1"#, "unterminated object", 6),
            (#"{"a":1]"#, #"expected "," or "}""#, 6), (#"{"a" 1"#, #"expected ":""#, 5),
            ("1 2", "unexpected data after the JSON value", 2), ("1.", "expected a digit", 2),
            ("\"a", "unterminated string", 2), ("\"\n", "unescaped control character in a string", 1),
            (#""\u12""#, #"expected four hexadecimal digits after \u"#, 1),
            (#""\ud800""#, "unpaired UTF-16 surrogate", 1), (#""\x""#, "invalid escape sequence", 1),
            (#"{"a":1,"a" :2}"#, #"duplicate field "a""#, 10),
        ] as [(String, String, Int)])
    func errorsNameTheProblemAndItsOffset(text: String, reason: String, offset: Int) {
        let error = #expect(throws: HandlerError.self) { try JSONParser.parse(Array(text.utf8)) }
        #expect(error?.message == "invalid JSON: \(reason) (at byte \(offset))")
    }

    @Test func onlyObjectsHaveMembers() {
        let error = #expect(throws: HandlerError.self) { try JSONParser.rawMembers(of: Array("[]".utf8)) }
        #expect(error?.message == #"invalid JSON: expected "{" (at byte 0)"#)
    }

    /// The names are canonically equivalent in Unicode, but clients treat them as distinct.
    @Test func fieldNamesAreComparedBytewise() throws {
        let value = try JSONParser.parse(Array(#"{"\#u{E9}":1,"e\#u{301}":2}"#.utf8))
        guard case .object(let members) = value else { return }
        #expect(members.count == 2)
    }

    @Test(arguments: [
        ("\u{FEFF} [1, 2]\r\n", "[1, 2]"), (#"{"a":1,"b":1e999}"#, #"{"a":1,"b":1e999}"#), ("1 2", #""1 2""#),
    ])
    func responseBodyIsConvertedToAValidJSONResult(response: String, result: String) {
        #expect(JSONParser.taskResultJSON(fromOutput: Array(response.utf8)) == Array(result.utf8))
    }
}
