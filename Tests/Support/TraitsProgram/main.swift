// Tests/Libraries/Python/test_swift_packages.py builds this program with all traits, together with the manual's `makeCodec`.
// It runs a worker in a `ServiceGroup`, and prints the library's metrics after the shutdown.
import Apus
import Foundation
import Logging
import Metrics
import MetricsTestKit
import ServiceLifecycle

struct Shout: TaskParameters {
    static let taskType = "shout"
    typealias Output = String
    var text: String
}

let metrics = TestMetrics()
MetricsSystem.bootstrap(metrics)

var handlers = Handlers()
handlers.add(Shout.self) { task, context in
    try await context.client.submit(Shout(text: "later"), options: TaskOptions(delay: 3600))
    FileHandle.standardOutput.write(Data("started\n".utf8))
    while !context.isStopping { try await Task.sleep(for: .milliseconds(10)) }
    try await Task.sleep(for: .milliseconds(500))
    return task.text.uppercased()
}
var worker = Worker(handlers: handlers, slots: 3)
worker.codec = try makeCodec(key: Data(repeating: 7, count: 32))
try await ServiceGroup(services: [worker], gracefulShutdownSignals: [.sigterm], logger: Logger(label: "test")).run()

let type = [("task_type", "shout")]
print(
    try metrics.expectCounter("apus_program_attempts_total", type + [("outcome", "result")]).totalValue,
    try metrics.expectCounter("apus_program_submissions_total", type).totalValue,
    try metrics.expectTimer("apus_program_attempt_duration_seconds", type).values.count,
    try metrics.expectMeter("apus_program_slots").values, try metrics.expectMeter("apus_program_slots_busy").values)
