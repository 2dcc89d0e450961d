import Foundation
import Testing

@testable import ApusClientCommands

/// How `apus logs` reads and formats node logs.
@Suite struct LogsCommandTests {
    private func lines(_ tail: inout LogTail) -> [String] {
        tail.readNewLines().map { String(decoding: $0, as: UTF8.self) }
    }

    @Test func onlyJSONLogLinesAreConvertedToText() throws {
        let terminal = Terminal(usesColor: false, isInteractive: false)
        let line =
            #"{"time":"2026-12-22T14:03:22.110Z","level":"info","message":"link\ndown","node":"node-1","peer":"node-2","at":"x"}"#
        let event = try #require(LogLine(Array(line.utf8)))
        let text = event.formattedText(terminal: terminal)
        #expect(text.hasSuffix(" info     node-1: link\n    down  peer=node-2 at=x"))
        for other in [#"{"a": 1}"#, "{", "2026-12-22T14:03:22+0000 info apus.node-1: [ApusNodeCore] left", ""] {
            #expect(LogLine(Array(other.utf8)) == nil)
        }
    }

    @Test(arguments: [(0, 5), (1, 4), (3, 2), (5, 0), (99, 0)])
    func tailReturnsRequestedNumberOfLines(count: Int, first: Int) throws {
        let directory = try TemporaryDirectory()
        defer { withExtendedLifetime(directory) {} }
        let path = directory.path + "/log"
        // The file is larger than a single read.
        let all = (0..<5).map { "\($0)" + String(repeating: "x", count: 30_000) + "\n" }
        try all.joined().write(toFile: path, atomically: false, encoding: .utf8)
        var tail = try LogTail(path, lines: count)
        var found: [String] = []
        while case let more = lines(&tail), !more.isEmpty { found += more }
        #expect(found == Array(all.dropFirst(first)))
    }

    @Test func tailFollowsAppendsAndFileReplacement() throws {
        let directory = try TemporaryDirectory()
        defer { withExtendedLifetime(directory) {} }
        let path = directory.path + "/log"
        try "one\ntw".write(toFile: path, atomically: false, encoding: .utf8)
        var tail = try LogTail(path, lines: 10)
        #expect(lines(&tail) == ["one\n"])
        let file = try #require(FileHandle(forWritingAtPath: path))
        try file.seekToEnd()
        try file.write(contentsOf: Data("o\n".utf8))
        try tail.reopenIfRotated()
        #expect(lines(&tail) == ["two\n"])
        #expect(lines(&tail) == [])
        try "new".write(toFile: path, atomically: true, encoding: .utf8)
        try tail.reopenIfRotated()
        #expect(lines(&tail) == [])
        #expect(tail.takePartialLine() == Array("new".utf8))
    }
}
