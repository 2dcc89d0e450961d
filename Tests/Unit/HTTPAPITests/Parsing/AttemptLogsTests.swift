import ApusAPIModel
import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusHTTPAPI

@Suite struct AttemptLogsTests {
    @Test func acceptedLogsAreBoundedAndReadBackUnchanged() async {
        let long = String(repeating: #"\u0001"#, count: 2725)
        var mutator = Mutator(
            texts: [#"["a\n<b>", "\u001b[31m é"]"#, #"{"apus:encoded": "QUJD"}"#, #"["old line", "\#(long)"]"#],
            words: [#"\ud800"#, #"", ""#, "null"])
        let accepted = await mutator.run(500) { json in
            guard let logs = try? LeaseParser.parseFailure(Array(#"{"logs":"#.utf8) + json + Array("}".utf8)).logs,
                !logs.isEmpty
            else { return false }
            #expect(logs.count <= Limits.attemptLogBytes)
            #expect(AttemptLogs(json: logs).map { JSONWriter.encodedBytes(of: $0) } == logs)
            return true
        }
        #expect(accepted > 10)
    }
}
