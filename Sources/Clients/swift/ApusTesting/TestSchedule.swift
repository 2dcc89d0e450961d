import Apus
import Foundation

/// A schedule in a test cluster. Interval schedules fire as virtual time advances, and the test can fire any schedule
/// explicitly.
struct TestSchedule {
    /// The schedule's fields as the client submitted them.
    struct Definition: Codable {
        struct Task: Codable {
            var type: String
            private enum CodingKeys: String, CodingKey { case type = "task_type" }
        }

        var cron: String?
        var timeZone: String?
        var interval: Double?
        var overlap: String
        var paused: Bool
        var task: Task

        private enum CodingKeys: String, CodingKey {
            case cron, interval, overlap, paused, task
            case timeZone = "time_zone"
        }
    }

    /// The schedule as the API returns it.
    struct Document: Encodable {
        fileprivate var name: String
        fileprivate var next: [String]
        fileprivate var definition: Definition

        private enum CodingKeys: String, CodingKey { case name, next }

        func encode(to encoder: any Encoder) throws {
            try definition.encode(to: encoder)
            var container = encoder.container(keyedBy: CodingKeys.self)
            try container.encode(name, forKey: .name)
            try container.encode(next, forKey: .next)
        }
    }

    private struct Body: Decodable { var task: TestSubmission }

    let name: String
    let definition: Definition
    let task: TestSubmission
    let uniqueKey: [String]?
    private let body: Data
    /// The virtual time of the next run. Nil if only the test can fire the schedule.
    private(set) var next: Duration?

    init(_ name: String, _ body: Data, at time: Duration) throws {
        self.name = name
        self.body = body
        definition = try JSON.decode(Definition.self, from: body)
        task = try JSON.decode(Body.self, from: body).task
        uniqueKey = try task.uniqueKey()
        next = definition.paused ? nil : definition.interval.map { time + .seconds($0) }
    }

    /// Returns whether both schedules were set with the same request body, in which case the existing one keeps its
    /// timing.
    func hasSameDefinition(as other: TestSchedule) -> Bool { body == other.body }

    mutating func advanceNextFiring() {
        next = next.flatMap { next in definition.interval.map { next + .seconds($0) } }
    }

    func apiDocument(clockStart start: Date) -> Document {
        Document(name: name, next: next.map { [(start + $0.seconds).rfc3339] } ?? [], definition: definition)
    }
}
