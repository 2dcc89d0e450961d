import ApusPrimitives
import ApusTaskExecution
import Testing

@testable import ApusTaskHandlers

/// Tests that any valid JSON number in a payload is either accepted or rejected, and never causes a trap.
@Suite(.timeLimit(.minutes(2))) struct ExtremeNumberTests {
    private static let numbers = [
        "0", "-1", "\(Int64.min)", "\(Int64.max)", "\(UInt64.max)", "1e308", "-1e308", "5e-324",
        "0.0e-9223372036854775808", "1e-9223372036854775808", "0e99999999999999999999",
    ]

    /// `#` is the placeholder for the number.
    @Test(arguments: [
        ("sleep", #"{"seconds":#}"#), ("sleep", #"{"milliseconds":#}"#), ("fail", #"{"times":#}"#),
        ("fail", #"{"retry_after":#}"#), ("echo", "#"), ("noop", "#"), ("process", #"{"text":#}"#),
        ("http", #"{"url":"http://","timeout":#}"#), ("http", #"{"url":"http://","expect":[#]}"#),
        ("image", #"{"operation":"resize","input":{"base64":""},"width":#}"#),
        ("image", #"{"operation":"resize","input":{"base64":""},"width":9,"height":#}"#),
        ("image", #"{"operation":"resize","input":{"base64":""},"width":9,"quality":#}"#),
        ("data", #"{"input":{"rows":[{"a":1},{"a":2}]},"limit":#}"#),
        ("data", #"{"input":{"format":"csv","text":"a\n1\n","skip_lines":#}}"#),
        ("data", #"{"input":{"rows":[{"a":#},{"a":1},{"a":0},{"a":1.5},{"a":#}]},"sort":[{"column":"a"}]}"#),
        ("data", #"{"input":{"rows":[{"a":1},{"a":0.5}]},"filter":[{"column":"a","op":"<=","value":#}]}"#),
        ("data", #"{"input":{"rows":[{"a":1},{"a":#}]},"filter":[{"column":"a","op":"in","value":[0,#]}]}"#),
        ("data", #"{"input":{"format":"csv","text":"a\n#\n0\n1.5\n"},"sort":[{"column":"a","descending":true}]}"#),
        ("data", #"{"input":{"rows":[{"a":#},{"a":#},{"a":7}]},"aggregate":[{"op":"sum","column":"a"}]}"#),
        ("data", #"{"input":{"rows":[{"a":#},{"a":#},{"a":7}]},"aggregate":[{"op":"std","column":"a"}]}"#),
        ("data", #"{"input":{"rows":[{"a":#},{"a":#},{"a":7}]},"aggregate":[{"op":"median","column":"a"}]}"#),
        ("data", #"{"input":{"rows":[{"a":#},{"a":0}]},"aggregate":[{"op":"var","column":"a","ddof":#}]}"#),
        ("data", #"{"input":{"rows":[{"a":#},{"a":0}]},"group_by":["a"],"aggregate":[{"op":"max","column":"a"}]}"#),
    ])
    func extremeNumbersAreAcceptedOrRejectedWithoutTrapping(type: String, payload: String) async throws {
        let work = try Workspace()
        for number in Self.numbers {
            // Skip positive durations, which could make the test sleep for a long time.
            if type == "sleep", Double(number) ?? 0 > 0 { continue }
            let text = payload.replacing("#", with: number)
            do {
                _ = try await work.run(type, text)
            } catch let error as HandlerError {
                #expect(!error.message.isEmpty, "\(text)")
            }
        }
    }
}
