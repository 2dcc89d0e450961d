import ApusAPIModel
import ApusAPIReports
import Foundation
import Testing

@testable import ApusClientCommands

@Suite struct WorkerTableTests {
    private static let workers = """
        [{"name": "web-3-7f3a", "state": "alive", "host": "web-3", "app": "shop 41", "library": "python 1.2",
          "task_types": ["load", "resize"], "queues": [], "slots": 8, "busy": 2, "stuck": 0, "shared_name": false,
          "running": [{"task_id": "01980f4e-5b6a-7c3d-8e9f-0123456789ab", "task_type": "load", "since": "1970-01-01T00:00:00Z"},
                      {"task_id": "01980f4e-5b6a-7c3d-8e9f-0123456789ab", "task_type": "resize", "since": "1970-01-01T00:11:56Z"}],
          "node": "node-1", "last_heard_age_seconds": 0},
         {"name": "pdf-1", "state": "silent", "task_types": ["pdf"], "queues": [], "slots": 4, "busy": 4, "stuck": 1,
          "shared_name": false, "node": "node-2", "last_heard_age_seconds": 9.2,
          "running": [{"task_id": "01980f4e-5b6a-7c3d-8e9f-0123456789ab", "task_type": "pdf", "since": "1969-12-31T23:41:00Z"}]}]
        """

    private func lines(_ width: Int) throws -> [String] {
        let workers = try JSONDecoder().decode([WorkerDocument].self, from: Data(Self.workers.utf8))
        return TextTable(workers, at: 720).renderLines(
            width: width, terminal: Terminal(usesColor: false, isInteractive: false))
    }

    @Test func wideTerminalShowsAllColumns() throws {
        let lines = try lines(120)
        #expect(
            lines == [
                "WORKER      HOST   VERSION              TYPES         BUSY          RUNNING              LAST SEEN",
                "web-3-7f3a  web-3  python 1.2, shop 41  load, resize  2/8           load 12m, resize 4s  now",
                "pdf-1       -      -                    pdf           4/4, 1 stuck  pdf 31m, 3 more      9s ago (unresponsive)",
            ])
    }

    @Test func narrowTerminalKeepsEssentialColumns() throws {
        let lines = try lines(80)
        #expect(lines.allSatisfy { $0.count <= 80 })
        #expect(lines[0].split(separator: " ") == ["WORKER", "BUSY", "RUNNING", "LAST", "SEEN"])
    }
}
