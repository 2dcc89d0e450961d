import ApusService
import Testing

@testable import ApusClientCommands

@Suite struct QueuesCommandTests {
    @Test(arguments: [
        (["paused=true"], ["paused": JSONValue.bool(true)]),
        (["rate_limit=2.5", "concurrency=4"], ["rate_limit": .number(2.5), "concurrency": .integer(4)]),
        (["timeout=5m", "max-bytes=2G"], ["timeout": .number(300), "max_bytes": .integer(2_147_483_648)]),
        (["rate_limit=inf"], ["rate_limit": .string("inf")]),
        (["timeout="], ["timeout": .null]),
        (["backoff=fixed"], ["retry": .object(["backoff": .string("fixed")])]),
        (["backoff="], ["retry": .null]),
        (["max_length=x=y"], ["max_length": .string("x=y")]),
    ])
    func settingArgumentsAreConvertedToAPIFields(arguments: [String], expected: [String: JSONValue]) throws {
        #expect(try QueuesCommand.SetQueueCommand.parseSettings(arguments) == expected)
    }

    @Test(arguments: [[], ["paused"], ["=3"], ["timeout=soon"], ["max_bytes=2X"]] as [[String]])
    func malformedSettingArgumentIsRejected(arguments: [String]) {
        #expect(throws: (any Error).self) { try QueuesCommand.SetQueueCommand.parseSettings(arguments) }
    }
}
