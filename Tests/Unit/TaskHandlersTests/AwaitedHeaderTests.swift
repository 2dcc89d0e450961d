import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusTaskHandlers

@Suite struct AwaitedHeaderTests {
    @Test(arguments: 1...50 as ClosedRange<UInt64>) func headerIsASCIIJSONWithTheLatestEntriesThatFit(seed: UInt64)
        throws
    {
        var random = SeededGenerator(seed: seed)
        let letters = ["a", "\"", "\\", "é", "😀", "\u{7F}", " "]
        let all = (0..<UInt64.random(in: 1...100, using: &random)).map { number in
            let name = (0..<Int.random(in: 1...50, using: &random)).compactMap { _ in
                letters.randomElement(using: &random)
            }
            return Awaited(id: TaskID(high: 1, low: number), signal: name.joined())
        }
        let text = try #require(AwaitedHeader.headerValue(for: all))
        #expect(
            text.utf8.count <= HandlerLimits.awaitedHeaderBytes && text.utf8.allSatisfy { (0x20..<0x7F).contains($0) })
        let entries = try JSONParser.parse(Array(text.utf8)).elements
        #expect(entries.map { $0["signal"]?.text } == all.suffix(entries.count).map(\.signal))
        #expect(entries.count == all.count || text.utf8.count > HandlerLimits.awaitedHeaderBytes - 700)
    }

    @Test func taskThatNeverWaitedHasNoHeader() { #expect(AwaitedHeader.headerValue(for: []) == nil) }
}
