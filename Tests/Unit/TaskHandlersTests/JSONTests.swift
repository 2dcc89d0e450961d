import ApusPrimitives
import ApusTaskExecution
import Testing

@testable import ApusTaskHandlers

@Suite struct JSONTests {
    @Test(arguments: [
        ("null", "null"), (" [ ] ", "[]"), ("{\"b\":1,\"a\":[true,false]}", "{\"b\":1,\"a\":[true,false]}"),
        ("-0", "-0"), ("9223372036854775807", "9223372036854775807"), ("9223372036854775808", "9223372036854775808"),
        ("1.0", "1.0"), ("1e2", "1e2"), ("0.10", "0.10"), ("5e-324", "5e-324"), ("-1.5E+3", "-1.5E+3"),
        ("\u{FEFF}1", "1"),
        ("\"\\u00e9\\ud83d\\ude00\\/\\b\\f\\n\\r\\t\\\"\\\\\"", "\"é😀/\\b\\f\\n\\r\\t\\\"\\\\\""),
        ("\"\\u001f\u{7f}\"", "\"\\u001f\u{7f}\""),
    ])
    func documentsRoundTrip(text: String, written: String) throws {
        let value = try JSONParser.parse(Array(text.utf8))
        #expect(value.rendered == written)
        #expect(try JSONParser.parse(value.bytes) == value)
    }

    @Test(arguments: [
        "", " ", "nul", "True", "[1,]", "[1 2]", "{\"a\":1,}", "{a:1}", "{\"a\" 1}", "{\"a\":1,\"a\":2}", "1 2", "01",
        "1.", ".5",
        "+1", "1e", "1e999", "-", "\"", "\"\\x\"", "\"\\u12\"", "\"\\ud800\"", "\"\\udc00\"", "\"\\ud800\\u0041\"",
        "\"\n\"",
        "[", "{", "[\"a\"", "/**/1", "NaN", "Infinity", "'a'", "1\u{FEFF}",
    ])
    func invalidJSONIsRejected(text: String) {
        let error = #expect(throws: HandlerError.self) { try JSONParser.parse(Array(text.utf8)) }
        #expect(error?.type == "invalid_payload")
        #expect(error?.isRetryable == false)
    }

    /// Expanding the escapes would grow a 12 MB result to 37 MB as it passes through a handler.
    @Test func shortEscapesArePreserved() throws {
        let text = Array(#""\b\f\n\r\t\u0001""#.utf8)
        #expect(try JSONParser.parse(text).bytes == text)
    }

    /// Numbers are compared by their digits, because some distinct values are equal as `Double`.
    @Test(arguments: [
        ("0.0e-9223372036854775808", "0", 0), ("0.0e9223372036854775807", "-0.0", 0),
        ("0e99999999999999999999", "0", 0),
        ("0.01e-9223372036854775808", "0.0", 1), ("1e-99999999999999999999", "1e-400", -1),
        ("-1e-99999999999999999999", "-1e-400", 1), ("100e9223372036854775807", "1e400", 1), ("1e2", "100", 0),
        ("1.10", "1.1", 0), ("12e-1", "1.3", -1), ("1e+2", "99", 1),
    ])
    func numbersCompareCorrectlyWithAnyExponent(a: String, b: String, sign: Int) {
        #expect(Numeral.threeWayCompare(a, b) == sign && Numeral.threeWayCompare(b, a) == -sign)
    }

    @Test func invalidUTF8IsRejected() {
        #expect(throws: HandlerError.self) { try JSONParser.parse([0x22, 0xC3, 0x28, 0x22]) }
        #expect(throws: HandlerError.self) { try JSONParser.parse([0x22, 0xED, 0xA0, 0x80, 0x22]) }
    }

    @Test func nestingDepthIsLimited() throws {
        func nested(_ depth: Int) -> [UInt8] {
            Array((String(repeating: "[", count: depth) + String(repeating: "]", count: depth)).utf8)
        }
        _ = try JSONParser.parse(nested(Limits.handlerJSONDepth))
        #expect(throws: HandlerError.self) { try JSONParser.parse(nested(Limits.handlerJSONDepth + 1)) }
        #expect(throws: HandlerError.self) { try JSONParser.parse(nested(1_000_000)) }
    }

    @Test(arguments: [
        ("widht", "width"), ("Width", "width"), ("hight", "height"), ("zzz", nil), ("w", nil), ("quality_", "quality"),
    ])
    func nearestNameIsSuggested(text: String, expected: String?) {
        #expect(nearestName(to: text, among: ["width", "height", "quality"]) == expected)
    }

    @Test func unknownFieldErrorSuggestsTheNearestName() throws {
        let value = try JSONParser.parse(Array("{\"secnods\": 1}".utf8))
        let error = #expect(throws: HandlerError.self) { try Fields(value, at: "payload", known: ["seconds"]) }
        #expect(error?.message == "payload has an unknown field \"secnods\"; did you mean \"seconds\"?")
    }
}
