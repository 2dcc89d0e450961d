import ApusCBytes
import ApusPrimitives
import Foundation
import Testing

/// Returns the error from parsing `bytes` as one JSON value. Nil if the bytes are valid.
private func parseError(of bytes: [UInt8]) -> JSONError? {
    var parser = JSONPullParser(bytes)
    do {
        try parser.skipValue()
        try parser.requireEndOfInput()
        return nil
    } catch {
        return error
    }
}

private func accepts(_ bytes: [UInt8]) -> Bool { parseError(of: bytes) == nil }

@Suite struct JSONPullParserTests {
    /// Puts every byte value at every position of two blocks and a remainder.
    @Test func vectorizedStringScanAgreesWithThePortableCode() {
        for byte in UInt8.min ... .max {
            let isPlain = (0x20..<0x80).contains(byte) && byte != UInt8(ascii: "\"") && byte != UInt8(ascii: "\\")
            let wrong = (0..<35).first { position in
                var text = [UInt8](repeating: UInt8(ascii: "x"), count: 35)
                text[position] = byte
                let expected = isPlain ? 35 : position
                return apus_json_plain_length(text, 35) != expected
                    || apus_json_plain_length_portable(text, 35) != expected
            }
            #expect(wrong == nil, "byte \(byte)")
        }
    }

    @Test(arguments: [
        "0", "-0", "12", "-1.5", "1e5", "1E+5", "1.25e-3", "1e999", "true", "false", "null", #""""#,
        #""a\"\\\/\b\f\n\r\tz""#,
        #""\u00e9\uD83D\ude00""#, "\"é漢😀\"", "[]", "{}", " [ 1 , 2 ] ", #"{"a":{"b":[{}]}}"#, "\t\r\n 1",
        #"{"a":1,"a":2}"#, "\"\u{7F}\"", "\u{FEFF}1", "\"\u{10FFFF}\"",
    ])
    func validJSONIsAccepted(text: String) { #expect(accepts(Array(text.utf8))) }

    @Test(arguments: [
        "", " ", "01", "-", "+1", ".5", "1.", "1e", "1e+", "0x1", "NaN", "Infinity", "-Infinity", "tru", "True", "nul",
        "'a'", "\"", "\"a", #""\"#, #""\x""#, #""\u12""#, #""\u12G4""#, #""\uD800""#, #""\uDC00""#, #""\uD800\u0041""#,
        "\"\n\"", "\"\u{0}\"", "[", "[1", "[1,", "[1,]", "[,1]", "[1 2]", "]", "{", "{\"a\"", "{\"a\":", "{\"a\":1",
        "{\"a\":1,}", "{a:1}", "{\"a\" 1}", "{1:1}", "{\"a\":1 \"b\":2}", "1 2", "{}x", "[]]", "//1", "1\u{FEFF}",
        "nulll",
    ])
    func invalidJSONIsRejected(text: String) { #expect(!accepts(Array(text.utf8))) }

    @Test(arguments: [
        [0x80], [0xC0, 0xAF], [0xC1, 0x80], [0xC3], [0xC3, 0x28], [0xE0, 0x80, 0x80], [0xE2, 0x82], [0xED, 0xA0, 0x80],
        [0xF0, 0x80, 0x80, 0x80], [0xF4, 0x90, 0x80, 0x80], [0xF5, 0x80, 0x80, 0x80], [0xFF],
    ])
    func malformedUTF8IsRejected(bytes: [UInt8]) { #expect(!accepts([0x22] + bytes + [0x22])) }

    @Test func depthIsBounded() {
        func nested(_ depth: Int) -> [UInt8] {
            Array((String(repeating: "[", count: depth) + String(repeating: "]", count: depth)).utf8)
        }
        #expect(accepts(nested(Limits.jsonDepth)))
        #expect(!accepts(nested(Limits.jsonDepth + 1)))
        #expect(!accepts(Array(String(repeating: "{\"a\":[", count: 500_000).utf8)))
    }

    @Test(arguments: [
        ("{\"a\":tru}", 5), ("[1,2", 4), ("{} {}", 3), ("\"ab\u{1}\"", 3), ("", 0), ("[1,]", 3),
    ])
    func errorsReportByteOffset(text: String, offset: Int) {
        let error = #expect(throws: JSONError.self) {
            var parser = JSONPullParser(Array(text.utf8))
            try parser.skipValue()
            try parser.requireEndOfInput()
        }
        #expect(error?.offset == offset)
    }

    @Test func stringsAreUnescaped() throws {
        var parser = JSONPullParser(Array(#""a\u00e9\uD83D\ude00\n\"\/é""#.utf8))
        #expect(try parser.readString() == "aé😀\n\"/é")
    }

    @Test func skipValueReturnsItsByteRange() throws {
        let text = #"  {"b" : [1.50,  "\u0041"]} "#
        var parser = JSONPullParser(Array(text.utf8))
        let range = try parser.skipValue()
        #expect(String(decoding: parser.bytes[range], as: UTF8.self) == #"{"b" : [1.50,  "\u0041"]}"#)
    }

    /// Member names are compared without unescaping, since the paths in a template are not unescaped either.
    @Test(arguments: [
        ("a.1.b", "1.50"), (#"\u00e9"#, "[ ]"), ("0", "true"), ("é", nil), ("a.2", nil), ("a.-1", nil), ("a.0.b", nil),
    ])
    func valuesAreFoundByPath(path: String, value: String?) {
        let json = Array(#" {"a" : [7, {"b": 1.50 }], "\u00e9": [ ], "0": true, "0": false}"#.utf8)
        let found = JSONPullParser.rawValue(atPath: path.split(separator: ".")[...], in: json)
        #expect(found.map { String(decoding: $0, as: UTF8.self) } == value)
    }

    /// Uses Foundation's parser as the oracle. The inputs avoid the differences that `JSONPullParser` documents: byte
    /// order marks, other encodings, numbers beyond `Double`, and nesting over the depth limit.
    @Test func agreesWithFoundationOnMutatedDocuments() {
        let seeds = [
            #"{"task_type":"echo","payload":{"a":[1,2.5,-3e2],"b":"x\u00e9\n"},"priority":5,"metadata":{"k":"v"}}"#,
            #"[null,true,false,{"":[]},"é漢😀",0,-0.5e-3,"\ud83d\ude00"]"#, #""plain \\ \" text""#,
            "[[[[{}]]],{\"a\":{}}]",
        ].map { Array($0.utf8) }
        let alphabet =
            Array(#"{}[]:,"\/ube019.+-EtrueflasN"#.utf8) + [0x00, 0x1F, 0x20, 0x0A, 0x7F, 0x80, 0xBF, 0xC3, 0xE2, 0xF0]
        var random = SeededGenerator(seed: 42)
        var accepted = 0
        for round in 0..<40_000 {
            var bytes = seeds[round % seeds.count]
            for _ in 0..<Int.random(in: 0...3, using: &random) {
                let position = Int.random(in: 0..<bytes.count, using: &random)
                let byte = alphabet[Int.random(in: 0..<alphabet.count, using: &random)]
                switch Int.random(in: 0..<4, using: &random) {
                case 0: bytes[position] = byte
                case 1: bytes.insert(byte, at: position)
                case 2 where bytes.count > 1: bytes.remove(at: position)
                default: bytes.swapAt(position, Int.random(in: 0..<bytes.count, using: &random))
                }
            }
            let isAccepted = accepts(bytes)
            if isAccepted { accepted += 1 }
            guard isAccepted != foundationAccepts(bytes), !isKnownDifference(bytes) else { continue }
            Issue.record("differs (we: \(isAccepted)) on \(String(decoding: bytes, as: UTF8.self)) = \(bytes)")
            return
        }
        #expect(accepted > 5000)
    }

    private func foundationAccepts(_ bytes: [UInt8]) -> Bool {
        do {
            _ = try JSONSerialization.jsonObject(with: Data(bytes), options: .fragmentsAllowed)
            return true
        } catch {
            return false
        }
    }

    /// Foundation reads input with a zero among its first four bytes as UTF-16 or UTF-32, and allows trailing commas.
    private func isKnownDifference(_ bytes: [UInt8]) -> Bool {
        bytes.prefix(4).contains(0) || parseError(of: bytes)?.reason == "trailing comma"
    }
}
