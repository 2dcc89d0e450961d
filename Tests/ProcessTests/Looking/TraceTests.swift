import ApusAPIModel
import ApusPrimitives
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Traces of tasks, as a receiver of OpenTelemetry gets them.
    @Suite struct Traces {
        private static let trace = "4bf92f3577b34da6a3ce929d0e0e4736"

        /// The node that ran the first attempt never says a word again, and may have owned the task.
        @Test(arguments: [true, false]) func aTraceSurvivesTheDeathOfANode(ownerDies: Bool) async throws {
            let receiver = try await TraceReceiver()
            do {
                try await follow(ownerDies: ownerDies, receiver)
            } catch {
                await receiver.stop()
                throw error
            }
            await receiver.stop()
        }

        private func follow(ownerDies: Bool, _ receiver: TraceReceiver) async throws {
            var options = LocalCluster.Options()
            options.slots = 1
            options.environment = ["OTEL_EXPORTER_OTLP_ENDPOINT": receiver.url, "OTEL_TRACES_SAMPLER_ARG": "0"]
            try await LocalCluster.run(options) { cluster in
                // A task that another node is to run: the one that owns it has no slot left.
                let owner = cluster.nodes[0]
                if !ownerDies {
                    _ = try await owner.submit("sleep", #"{"seconds": 20, "count_file": "other.txt"}"#)
                    try await cluster.await("its slot is taken") { try !cluster.runs(in: "other.txt").isEmpty }
                }
                let id = try await owner.accept(
                    """
                    {"task_type": "sleep", "payload": {"seconds": 2, "count_file": "runs.txt"},
                     "metadata": {"traceparent": "00-\(Self.trace)-00f067aa0ba902b7-01"}}
                    """
                ).id
                try await cluster.await("it runs") { try !cluster.runs().isEmpty }
                // An interruption is counted only if the owner knows that the attempt had started.
                try await cluster.await("the owner knows of the start") { try await owner.task(id).startedAt != nil }
                let first = try #require(try cluster.runs().first).node
                #expect((first == owner.name) == ownerDies)
                let victim = try #require(cluster.nodes.first { $0.name == first })
                try await victim.kill()
                let others = cluster.nodes.filter { $0.name != first }
                let task = try #require(try await cluster.outcomes(of: [id], from: others).first)
                #expect(task.status == "completed" && task.interruptions == 1)

                try await cluster.await("its trace has come", within: .seconds(20)) {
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
