import ApusPrimitives
import ApusService
import Foundation
import Logging
import Synchronization
import Testing

@testable import ApusClientCommands

/// The format of a node's log lines, and its log level.
@Suite struct NodeLogHandlerTests {
    private final class Sink: Sendable {
        private let all = Mutex<[String]>([])
        func write(_ line: String) { all.withLock { $0.append(line) } }
        var lines: [String] { all.withLock { $0 } }
    }

    private let name = NodeName("node-1")
    private let sink = Sink()

    private func logger(_ level: SharedLogLevel, _ format: LogFormat = .json) throws -> Logger {
        let name = try #require(name)
        return Logger(label: "test") { [sink] _ in
            NodeLogHandler(name, format: format, level: level) { sink.write($0) }
        }
    }

    private func line(_ message: String, _ metadata: Logger.Metadata = [:]) throws -> String {
        JSONLogLine(at: Timestamp(milliseconds: 0), .info, message, node: try #require(name), metadata).text
    }

    @Test func jsonFieldsHaveFixedOrder() throws {
        let metadata: Logger.Metadata = [
            "zeal": "1", "span_id": "s", "trace_id": "t", "view": "7", "peer": "node-2", "queue": "mail", "task": "id",
            "at": "x", "level": "odd",
        ]
        #expect(
            try line("it\nworks", metadata)
                == #"{"time":"1970-01-01T00:00:00.000Z","level":"info","message":"it\nworks","node":"node-1","task":"id","#
                + #""queue":"mail","peer":"node-2","view":"7","trace_id":"t","span_id":"s","at":"x","level_":"odd","#
                + #""zeal":"1"}"# + "\n")
        #expect(try line("gone", ["node": "node-3"]).hasSuffix(#""node":"node-1","peer":"node-3"}"# + "\n"))
    }

    @Test func textFormatPutsMessageBeforeMetadata() throws {
        var logger = try logger(SharedLogLevel(.info), .text)
        logger[metadataKey: "at"] = "x"
        logger.warning("link down", metadata: ["peer": "node-2", "reason": "timed out"])
        let line = try #require(sink.lines.first)
        // Remove the color codes that are added on a terminal.
        let plain = line.replacing(/\u{1B}\[\d*m/, with: "")
        #expect(plain.hasSuffix(" warning  node-1: link down  peer=node-2 reason=\"timed out\" at=x\n"), "\(line)")
    }

    /// Uses random input with control characters, quotes, emoji, line breaks and oversized values.
    @Test(arguments: 0..<200 as Range<UInt64>) func everyLineIsValidJSONWithBoundedValues(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        let scalars =
            (0...0x2F).compactMap(Unicode.Scalar.init) + [
                "\\", "é", "€", "🐦", "\u{2028}", "\u{301}", "\u{200D}", "\u{7F}",
            ]
        func text() -> String {
            let length = Int.random(in: 0...[3, 300, 9000].randomElement(using: &random)!, using: &random)
            let some = (0..<3).map { _ in scalars.randomElement(using: &random)! }
            var view = String.UnicodeScalarView()
            for _ in 0..<length { view.append(some.randomElement(using: &random)!) }
            return String(view)
        }
        var metadata: Logger.Metadata = [:]
        for _ in 0..<Int.random(in: 0...5, using: &random) { metadata["k" + text()] = "\(text())" }
        let message = text()
        let line = try line(message, metadata)
        #expect(line.utf8.count { $0 == UInt8(ascii: "\n") } == 1 && line.hasSuffix("\n"))
        let object = try #require(try JSONSerialization.jsonObject(with: Data(line.utf8)) as? [String: String])
        let logged = try #require(object["message"])
        #expect(logged.unicodeScalars.elementsEqual(message.unicodeScalars) || logged.hasSuffix("…"))
        #expect(
            message.unicodeScalars.starts(
                with: logged.hasSuffix("…") ? logged.unicodeScalars.dropLast() : logged.unicodeScalars[...]))
        #expect(object.count >= 4)
        for value in line.matches(of: /"((?:[^"\\]|\\.)*)"/) { #expect(value.output.1.utf8.count <= 4096) }
    }

    @Test func longValueIsTruncatedAtLimit() {
        let fits = String(repeating: "a", count: 4096)
        #expect(JSONLogLine.truncatedToValueLimit(fits) == fits)
        #expect(JSONLogLine.truncatedToValueLimit(fits + "a") == String(repeating: "a", count: 4093) + "…")
        #expect(JSONLogLine.truncatedToValueLimit(String(repeating: "\n", count: 2049)).utf8.count == 2046 + 3)
    }

    @Test func allLoggersFollowTheSharedLevel() throws {
        let level = SharedLogLevel(.info)
        let first = try logger(level)
        var second = first
        second[metadataKey: "task"] = "one"
        second.debug("unheard")
        level.set(.debug)
        #expect(first.logLevel == .debug)
        second.debug("heard")
        level.set(.critical)
        first.error("unheard")
        second.logLevel = .error
        second.error("its own level")
        #expect(sink.lines.count == 2)
        #expect(sink.lines.first?.contains(#""message":"heard","node":"node-1","task":"one""#) == true)
    }

    @Test func temporaryLogLevelReverts() async throws {
        let level = SharedLogLevel(.info)
        level.set(.trace, for: .seconds(3600))
        level.set(.debug, for: .seconds(3600))
        #expect(level.level == .debug)
        level.set(.debug, for: .milliseconds(20))
        #expect(try await pollUntil(within: .seconds(60), every: .milliseconds(5)) { level.level == .info })
        level.set(.trace, for: .milliseconds(1))
        level.set(.warning)
        #expect(level.level == .warning)
    }

    /// Log collectors read from pipes, whereas people read files, terminals and the systemd journal.
    @Test func autoFormatIsJSONOnlyForPipes() throws {
        var ends: [Int32] = [0, 0]
        #expect(pipe(&ends) == 0)
        defer { ends.forEach { close($0) } }
        var status = stat()
        #expect(fstat(ends[1], &status) == 0)
        #expect(LogFormat(.auto, descriptor: ends[1], journalStream: nil) == .json)
        #expect(LogFormat(.auto, descriptor: ends[1], journalStream: "8:1") == .json)
        #expect(LogFormat(.auto, descriptor: ends[1], journalStream: "\(status.st_dev):\(status.st_ino)") == .text)
        #expect(LogFormat(.text, descriptor: ends[1], journalStream: nil) == .text)
        let file = open("/proc/self/exe", O_RDONLY | O_CLOEXEC)
        defer { close(file) }
        #expect(LogFormat(.auto, descriptor: file, journalStream: nil) == .text)
        #expect(LogFormat(.json, descriptor: file, journalStream: nil) == .json)
    }
}
