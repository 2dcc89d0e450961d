import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusSQS

@Suite struct QueryProtocolTests {
    private static let batch =
        "Action=SendMessageBatch&SendMessageBatchRequestEntry.2.Id=b&SendMessageBatchRequestEntry.1.Id=a"
        + "&SendMessageBatchRequestEntry.1.MessageBody=x+y%2B%C3%A9&SendMessageBatchRequestEntry.1.MessageAttribute.1.Name=n"
        + "&SendMessageBatchRequestEntry.1.MessageAttribute.1.Value.DataType=String"

    private func decode(_ form: String) throws(SQSError) -> SQSValue {
        try QueryProtocol.decode(Array(form.utf8)).parameters
    }

    @Test(arguments: [
        (
            batch,
            #"{"Action":"SendMessageBatch","Entries":[{"Id":"a","MessageBody":"x y+é","MessageAttributes":{"n":{"DataType":"String"}}},{"Id":"b"}]}"#
        ),
        (
            "Action=A&Attribute.10.Name=b&Attribute.9.Name=a&Attribute.9.Value=1",
            #"{"Action":"A","Attributes":{"a":"1","b":""}}"#
        ),
        (
            "Action=A&AttributeName=All&TagKey=&Tag.1.Key=k&Tag.1.Value=a%3Db&",
            #"{"Action":"A","AttributeNames":["All"],"TagKeys":[],"Tags":{"k":"a=b"}}"#
        ),
    ])
    func formHasTheSameValueAsItsJSON(form: String, json: String) throws {
        #expect(try decode(form) == SQSValue(jsonObject: Array(json.utf8)))
    }

    @Test(arguments: [
        ("Action=A&x=%4", "two hexadecimal digits"), ("Action=A&x=%ff", "not UTF-8"),
        ("Action=A&x=1&x=2", "x appears twice"),
        ("Action=A&x=1&x.y=2", "x appears twice"), ("Action=A&=1", "name \"\" is invalid"),
        ("Version=1", "parameter Action"),
        ("Action=A&Tag.1.Value=v", "Tag.N.Key"), ("Action=A&Tag.1.Key=k&Tag.2.Key=k", "Tag k appears twice"),
    ])
    func errorNamesTheMistake(form: String, message: String) {
        #expect(#expect(throws: SQSError.self) { try decode(form) }?.message.contains(message) == true)
    }

    @Test(arguments: [0, 1]) func bothProtocolsLimitValuesAndDepth(excess: Int) {
        let names = (1..<Limits.sqsRequestValues + excess).map { "p\($0)" }
        let depth = Limits.sqsRequestDepth + excess
        let forms = [
            "Action=A&" + names.joined(separator: "&"), "Action=A&a" + String(repeating: ".a", count: depth - 1),
        ]
        let objects = [
            "{" + names.map { "\"\($0)\":1" }.joined(separator: ",") + "}",
            String(repeating: #"{"a":"#, count: depth) + "1" + String(repeating: "}", count: depth),
        ]
        for form in forms { #expect(((try? decode(form)) == nil) == (excess > 0)) }
        for json in objects { #expect(((try? SQSValue(jsonObject: Array(json.utf8))) == nil) == (excess > 0)) }
    }

    @Test func anyTextSurvivesAForm() async throws {
        var mutator = Mutator(texts: ["a=b&c+d %41", "é\r\n"], words: ["&", "=", "%", "+", "."])
        _ = try await mutator.runTexts(2000) { text in
            let decoded = try decode("Action=A&MessageBody=" + text.urlEscaped).text("MessageBody")
            #expect(decoded?.utf8.elementsEqual(text.utf8) == true)
            return true
        }
    }

    /// The actions read every accepted form with these functions, and none of them may crash.
    @Test func mutatedFormsAreDecodedOrRejected() async {
        var mutator = Mutator(
            texts: [Self.batch, "Action=CreateQueue&Attribute.1.Name=DelaySeconds&Attribute.1.Value=5&Tag.1.Key=k"],
            words: ["&", "=", ".", "%", ".1", "Attribute", "Tags", "Value", "Name", "Binary", "&Action=B"])
        let accepted = await mutator.run(5000) { form in
            guard let value = try? QueryProtocol.decode(form).parameters else { return false }
            _ = try? QueueAttribute.normalize(value.textMap("Attributes"), isFIFO: true)
            for entry in (try? value.elements("Entries")) ?? [] {
                _ = try? MessageAttribute.list("MessageAttributes", in: entry)
            }
            #expect(String(validating: value.json, as: UTF8.self) != nil)
            return true
        }
        #expect(accepted > 500 && accepted < Mutator.rounds(5000))
    }

    @Test func mutatedJSONIsRejectedOrSurvivesEncoding() async throws {
        var mutator = Mutator(
            texts: [#"{"a": [1, true, null, {"b": "\u00e9\n"}], "c": {}}"#],
            words: ["{", "}", "[", "]", ",", "\"", "\\"])
        let accepted = try await mutator.run(5000) { json in
            guard let value = try? SQSValue(jsonObject: json) else { return false }
            let decoded = try SQSValue(jsonObject: value.json)
            #expect(decoded == value)
            return true
        }
        #expect(accepted > 100 && accepted < Mutator.rounds(5000))
    }

    @Test func textStaysTextInXML() {
        let body = XMLWriter.response(for: .invalid("</Message>&\r\u{0}"), requestID: "1").body
        #expect(String(decoding: body, as: UTF8.self).contains("<Message>&lt;/Message&gt;&amp;&#xD;\u{FFFD}</Message>"))
    }
}
