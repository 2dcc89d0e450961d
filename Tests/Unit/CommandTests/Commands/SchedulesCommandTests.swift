import ApusPrimitives
import ApusService
import Foundation
import Testing

@testable import ApusClientCommands

/// The requests that `apus schedule` builds from its arguments.
struct SchedulesCommandTests {
    private func requestBody(_ arguments: String...) throws -> JSONValue {
        let command = try SchedulesCommand.SetScheduleCommand.parse(arguments)
        return try JSONDecoder().decode(JSONValue.self, from: Data(try command.requestBody()))
    }

    @Test func requestContainsOnlySpecifiedOptions() throws {
        #expect(
            try requestBody("tick", "noop", "--every", "30s")
                == ["interval": 30, "paused": false, "task": ["task_type": "noop"]])
        #expect(
            try requestBody(
                "r", "echo", "[1]", "--cron", "@daily", "--time-zone", "Europe/Zurich", "--jitter", "2m", "--overlap",
                "queue", "--catch-up", "all", "--paused", "--queue", "q", "--priority", "9", "--retries", "1",
                "--submitted-by", "ada")
                == [
                    "cron": "@daily", "time_zone": "Europe/Zurich", "jitter": 120, "overlap": "queue",
                    "catch_up": "all", "paused": true,
                    "task": [
                        "task_type": "echo", "payload": [1], "priority": 9, "queue": "q", "max_retries": 1,
                        "submitted_by": "ada",
                    ],
                ])
    }

    @Test(arguments: [("30", 30.0), ("30s", 30), ("1.5m", 90), ("2h", 7200), ("1d", 86_400)])
    func durationUnitsAreParsed(text: String, seconds: Double) throws {
        #expect(try OptionValue.parseDurationAsSeconds(text) == seconds)
    }

    @Test(arguments: ["", "s", "-5s", "5 weeks", "nan", "inf"]) func invalidDurationIsRejected(text: String) {
        #expect(throws: (any Error).self) { try OptionValue.parseDurationAsSeconds(text) }
    }

    @Test func invalidJSONPayloadIsRejectedBeforeSending() {
        #expect(throws: CommandFailure.self) { try requestBody("a", "echo", "{", "--every", "1") }
    }
}
