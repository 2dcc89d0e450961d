import ApusPrimitives
import ApusService
import Testing

@Suite struct PayloadTemplateTests {
    static let message =
        #"{"id": 1.50, "name": "Ann \"B\"", "to": ["a@b", {"x": null}], "n": {"deep": {"er": true}} , "e": []}"#

    private func filled(_ template: String, upTo limit: Int = 1000) -> String? {
        let bytes = PayloadTemplate(Array(template.utf8)).rendered(maxBytes: limit) { path in
            JSONPullParser.rawValue(atPath: path.split(separator: ".")[...], in: Array(Self.message.utf8))
        }
        return bytes.map { String(decoding: $0, as: UTF8.self) }
    }

    @Test(arguments: [
        (#"{"a": "{{id}}"}"#, #"{"a": 1.50}"#), (#"["{{ name }}", "x"]"#, #"["Ann \"B\"", "x"]"#),
        (#""No {{id}} for {{name}}!""#, #""No 1.50 for Ann \"B\"!""#), (#""{{to.0}}""#, #""a@b""#),
        (#""{{to.1}}""#, #"{"x": null}"#), (#""{{to.2}}""#, "null"), (#""-{{nothing}}-""#, #""--""#),
        (#""{{n.deep.er}}""#, "true"), (#""{{e}}""#, "[]"), (#"{"{{id}}": 1}"#, #"{"{{id}}": 1}"#),
        (#""is {{to}}""#, #""is [\"a@b\", {\"x\": null}]""#), (#""{{""#, #""{{""#),
        (#""a\"{{id}}\"""#, #""a\"1.50\"""#),
        (#"{"a":{"b":["{{id}}",2]},"c":"}}{{"}"#, #"{"a":{"b":[1.50,2]},"c":"}}{{"}"#),
    ])
    func placeholdersAreFilled(template: String, result: String) { #expect(filled(template) == result) }

    @Test func filledSizeIsLimited() {
        let placeholders = Array(repeating: "{{n}}", count: 100)
        #expect(filled("[" + placeholders.map { "\"\($0)\"" }.joined(separator: ",") + "]") == nil)
        #expect(filled("\"" + placeholders.joined() + "\"") == nil)
        #expect(filled("\"{{id}}\"", upTo: 4) == "1.50")
        #expect(filled("\"{{id}}\"", upTo: 3) == nil)
    }

    @Test func placeholderPathsAreListed() {
        #expect(PayloadTemplate(Array(#"{"a": "{{x.y}} {{ z }}"}"#.utf8)).placeholderPaths == ["x.y", "z"])
    }

    @Test func multilineValueIsFlattenedInsideAString() {
        let filled = PayloadTemplate(Array(#""x{{a}}""#.utf8)).rendered(maxBytes: 100) { _ in Array("[1,\n2]".utf8)[...]
        }
        #expect(filled == Array(#""x[1, 2]""#.utf8))
    }
}
