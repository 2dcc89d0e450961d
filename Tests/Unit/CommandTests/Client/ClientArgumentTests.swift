import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

/// How the client commands read short IDs, times and JSON, and how they report errors.
@Suite struct ClientArgumentTests {
    private static let ids = ["01980f4e-5b6a-7c3d-8e9f-0123456789ab", "01980f4f-0000-7c3d-8e9f-ffff456789ab"]

    private func select(candidates count: Int, missing: Set<String> = []) throws -> TaskID {
        let candidates = Self.ids.prefix(count).compactMap { TaskID($0) }.map {
            ShortID.Candidate(id: $0, summary: "task echo, pending")
        }
        let short = try #require(ShortID("456789AB"))
        return try short.requireUniqueMatch(
            in: ShortID.Matches(candidates: candidates, missing: missing), objectKind: "task")
    }

    @Test func aShortIDSelectsItsOnlyMatch() throws { #expect(try select(candidates: 1).description == Self.ids[0]) }

    @Test func anAmbiguousShortIDListsTheCandidates() {
        let message = #expect(throws: CommandFailure.self) { _ = try select(candidates: 2) }?.message ?? ""
        #expect(message.hasPrefix("short ID 456789ab is ambiguous"))
        #expect(message.contains(Self.ids[0]) && message.contains(Self.ids[1]))
    }

    @Test(arguments: [0, 1]) func aShortIDIsNotResolvedWithoutEveryNode(count: Int) {
        let error = #expect(throws: CommandFailure.self) { _ = try select(candidates: count, missing: ["node-2"]) }
        #expect(error?.message.contains("node-2 did not respond") == true)
    }

    @Test(arguments: ["", "456789a", "456789ag", "order-77"]) func otherTextIsNotAShortID(text: String) {
        #expect(ShortID(text) == nil)
    }

    /// A value that is off by a rounding error would exceed a limit that it should just meet.
    @Test func wholeSecondsStayExact() throws {
        for days in 1...365 { #expect(try OptionValue.parseDurationAsSeconds("\(days)d") == Double(days * 86_400)) }
    }

    @Test func timesAreAbsoluteLocalOrRelative() throws {
        #expect(try OptionValue.parseAbsoluteTime("2030-01-31T09:00:00+01:00").rfc3339 == "2030-01-31T08:00:00.000Z")
        #expect(
            try LocalTime.formatWithoutZone(OptionValue.parseAbsoluteTime("2030-07-31 09:05"))
                == "2030-07-31 09:05:00.000")
        #expect(try LocalTime.formatWithoutZone(OptionValue.parseTimeOrAge("2030-01-31")) == "2030-01-31 00:00:00.000")
        #expect(throws: (any Error).self) { try OptionValue.parseTimeOrAge("1798364617") }
        #expect(try OptionValue.parseTimeOrAgeAllowingBareSeconds("90") < OptionValue.parseTimeOrAge("1m"))
        let time = try OptionValue.parseTimeOrAge("2h")
        #expect((7_200_000..<7_260_000).contains(Timestamp.now.milliseconds - time.milliseconds))
        #expect(throws: (any Error).self) { try OptionValue.parseAbsoluteTime("2030-02-30") }
        #expect(throws: (any Error).self) { try OptionValue.parseAbsoluteTime("5m") }
    }

    @Test(
        arguments: [
            (Array(#"{"a":"é"}"#.utf8), #"{"a":"é"}"#),
            (Array("\u{FEFF}[1.10,\r\n2]\r\n".utf8), "[1.10,\n2]"),
            ([0xFF, 0xFE, 0x22, 0, 0xE9, 0, 0x22, 0], #""é""#),
            ([0x22, 0, 0xE9, 0, 0x22, 0], "looks like UTF-16"),
            ([0x22, 0xE9, 0x22], "UTF-8"),
            ([0x0D, 0x0A], "is empty"),
            (Array("{\n  a: 1}".utf8), ":2:3: invalid JSON"),
        ] as [([UInt8], String)])
    func jsonFileIsDecodedOrErrorNamesTheProblem(contents: [UInt8], expected: String) throws {
        let file = FileManager.default.temporaryDirectory.appending(path: "apus-payload-\(UUID().uuidString)")
        try Data(contents).write(to: file)
        defer { unlink(file.path) }
        do {
            let value = try readJSONArgument("@" + file.path, describedAs: "the payload")
            #expect(value.text == expected)
        } catch let failure as CommandFailure {
            #expect(failure.message.contains(expected))
        }
    }

    @Test func aFieldErrorNamesTheOptionThatSetTheField() {
        let errors = ["/task/max_retries", "/queue"].map { ProblemDocument.Item(pointer: $0, detail: "is wrong") }
        let problem = ProblemDocument(type: "", title: "Invalid input", status: 422, detail: "2 errors", errors: errors)
        #expect(
            problem.errorMessage(commandLineArguments: ["--retries=999"])
                == "2 errors (HTTP 422)\n  --retries: is wrong\n  /queue: is wrong")
    }
}
