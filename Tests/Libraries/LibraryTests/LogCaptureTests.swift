import Foundation
import Logging
import Testing

@testable import Apus

/// Tests which log lines a worker sends.
@Suite struct LogCaptureTests {
    private let failing = handlers { context in
        context.logger.debug("below the logger's level")
        context.logger.error("secret of \(context.id)", metadata: ["card": "4\n2"])
        throw Outage()
    }

    private func lines(of outcome: RawJSON) throws -> [String] {
        try outcome["error"]?["logs"]?.decode([String].self) ?? []
    }

    private func kept(_ lines: [String]) throws -> [String] {
        let buffer = LogBuffer()
        for line in lines { buffer.append(line) }
        return try JSONDecoder().decode([String].self, from: try #require(buffer.json))
    }

    @Test func eachFailureHasItsOwnLinesOnlyIfCaptureIsOn() async throws {
        let outcomes = try await ScriptedNode().run(failing, capturesLogs: true, #""id": "a""#, #""id": "b""#)
        let texts = try outcomes.map { try lines(of: $0).map { $0.replacing(#/^\d\d:\d\d:\d\d\.\d{3} /#, with: "") } }
        #expect(texts == [["ERROR test: secret of a card=4", "  2"], ["ERROR test: secret of b card=4", "  2"]])
        #expect(try await !ScriptedNode().run(failing, "")[0].description.contains("logs"))
    }

    @Test func successSendsNothingExtra() async throws {
        let succeeding = handlers {
            $0.logger.error("secret")
            return "done"
        }
        let node = ScriptedNode()
        let captured = try await node.run(succeeding, capturesLogs: true, "")
        #expect(try await node.run(succeeding, "") == captured)
        #expect(node.bodies.isEmpty)
    }

    @Test(arguments: [false, true]) func linesNeverBypassTheCodec(codecFails: Bool) async throws {
        let codec = try PayloadCodec(
            encode: { if codecFails, $0.first == UInt8(ascii: "[") { throw Fatal() } else { Data($0.reversed()) } },
            decode: { Data($0.reversed()) })
        let outcome = try await ScriptedNode().run(failing, codec: codec, capturesLogs: true, "")[0]
        #expect(outcome["error"]?["type"]?.string == "Outage" && !outcome.description.contains("secret"))
        #expect(
            try lines(of: PayloadCodec.decoded(outcome, with: codec, subject: "logs")).count == (codecFails ? 0 : 2))
    }

    @Test(arguments: ["default", "other"]) func linesOfAChunkStayInOneQueue(secondQueue: String) async throws {
        var chunked = Handlers()
        chunked.add(chunksOf: 2, within: .seconds(30), Job.self) { _, context -> [String] in
            context.logger.error("both")
            throw Outage()
        }
        let outcomes = try await ScriptedNode().run(chunked, capturesLogs: true, "", #""queue": "\#(secondQueue)""#)
        #expect(try outcomes.map { try lines(of: $0).count } == (secondQueue == "default" ? [1, 1] : [0, 0]))
    }

    @Test(arguments: [0, 1]) func bufferKeepsTheNewestLinesWithinItsLimits(excess: Int) throws {
        func text(_ count: Int) -> String { String(repeating: "x", count: count) }
        #expect(try kept((0..<100 + excess).map(String.init)) == (excess..<100 + excess).map(String.init))
        #expect(try kept([text(998 + excess) + "é"]) == [excess == 0 ? text(998) + "é" : text(999)])
        let full = Array(repeating: text(1000), count: 8) + [text(164 + excess)]
        #expect(try kept(full) == Array(full.dropFirst(excess)))
        #expect(try kept(["a\nb"]) == ["a", "b"])
    }
}
