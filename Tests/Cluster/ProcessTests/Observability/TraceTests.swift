import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Task traces, as an OpenTelemetry collector receives them.
    @Suite(.secondTier) struct Traces {
        private static let trace = "4bf92f3577b34da6a3ce929d0e0e4736"

        /// The node that runs the first attempt is killed and never exports its span. With `ownerDies`, that node also
        /// owns the task.
        @Test(arguments: [true, false]) func traceIncludesBothAttemptsAfterNodeCrash(ownerDies: Bool) async throws {
            let receiver = try await TraceReceiver()
            do {
                try await checkTraceAcrossCrash(ownerDies: ownerDies, receiver)
            } catch {
                await receiver.stop()
                throw error
            }
            await receiver.stop()
        }

        private func checkTraceAcrossCrash(ownerDies: Bool, _ receiver: TraceReceiver) async throws {
            var options = LocalCluster.Options()
            options.slots = 1
            options.environment = ["OTEL_EXPORTER_OTLP_ENDPOINT": receiver.url, "OTEL_TRACES_SAMPLER_ARG": "0"]
            try await LocalCluster.run(options) { cluster in
                // Unless the owner is the victim, occupy its only slot so that another node steals the task.
                let owner = cluster.nodes[0]
                if !ownerDies {
                    _ = try await owner.submit("sleep", #"{"seconds": 20, "count_file": "other.txt"}"#)
                    try await cluster.waitUntil("the node's slot is occupied") {
                        try !cluster.runs(in: "other.txt").isEmpty
                    }
                }
                let id = try await owner.submit(
                    json: """
                        {"task_type": "sleep", "payload": {"seconds": 2, "count_file": "runs.txt"},
                         "metadata": {"traceparent": "00-\(Self.trace)-00f067aa0ba902b7-01"}}
                        """
                ).id
                try await cluster.waitUntil("the task is running") { try !cluster.runs().isEmpty }
                // An interruption is counted only if the owner knows that the attempt had started.
                try await cluster.waitUntil("the owner has recorded the start") {
                    try await owner.task(id).startedAt != nil
                }
                let first = try #require(try cluster.runs().first).node
                #expect((first == owner.name) == ownerDies)
                let victim = try #require(cluster.nodes.first { $0.name == first })
                try await victim.kill()
                let others = cluster.nodes.filter { $0.name != first }
                let task = try #require(try await cluster.awaitOutcomes(of: [id], from: others).first)
                #expect(task.status == "completed" && task.interruptions == 1)

                try await cluster.waitUntil("the task's trace has arrived", within: .seconds(20)) {
                    receiver.spans(of: Self.trace).contains { $0.name == "process sleep" && !$0.hasFailed }
                }
                #expect(receiver.faults == [])
                let spans = Dictionary(grouping: receiver.spans(of: Self.trace), by: \.id).compactMap(\.value.first)
                let submission = try #require(spans.first { $0.name == "submit sleep" })
                #expect(submission.parent == "00f067aa0ba902b7")
                #expect(spans.allSatisfy { $0.id == submission.id || $0.parent == submission.id })
                let attempts = spans.filter { $0.name == "process sleep" }
                #expect(attempts.count == 2, "\(attempts)")
                #expect(attempts.first { $0.hasFailed }?.node == first)
                #expect(attempts.first { $0.hasFailed }?.attributes["error.type"] == "interrupted")
                #expect(attempts.first { !$0.hasFailed }?.node == task.worker)
                #expect(spans.allSatisfy { $0.attributes["messaging.message.id"] == "\(id)" })
            }
        }
    }
}
